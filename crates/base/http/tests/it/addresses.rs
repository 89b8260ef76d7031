//! Names with several addresses, of which some answer late or never.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::*;

/// A server whose accept queue is full.
struct Busy {
    listener: TcpListener,
    address: SocketAddr,
    _queue: Vec<TcpStream>,
}

async fn busy(ip: IpAddr) -> Busy {
    let domain = socket2::Domain::for_address(SocketAddr::new(ip, 0));
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::new(ip, 0).into()).unwrap();
    socket.listen(0).unwrap();
    socket.set_nonblocking(true).unwrap();
    let listener = TcpListener::from_std(socket.into()).unwrap();
    let address = listener.local_addr().unwrap();
    let mut queue = Vec::new();
    while let Ok(waiting) = tokio::time::timeout(Duration::from_millis(300), TcpStream::connect(address)).await {
        queue.push(waiting.unwrap());
    }
    Busy { listener, address, _queue: queue }
}

fn client(addresses: Vec<SocketAddr>) -> Client {
    Client::with_lookup("http://many.test", move |_| Some(Box::pin(std::future::ready(Ok(addresses.clone())))))
}

#[tokio::test]
async fn each_of_eight_addresses_has_time_to_answer() {
    let servers = (1..=8).map(|last| busy(Ipv4Addr::new(127, 0, 0, last).into()));
    let servers = futures_util::future::join_all(servers).await;
    let client = client(servers.iter().map(|server| server.address).collect());
    let request = tokio::spawn(async move { client.get_json::<u8>("/").await });
    // Simulates a slow network: the kernel retransmits the SYN after a second.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let router = Router::new().route("/", get(|| async { axum::Json(1) }));
    for server in servers {
        tokio::spawn(serve(server.listener, router.clone(), CancellationToken::new(), ServerOptions::default()));
    }
    assert_eq!(request.await.unwrap().unwrap(), 1);
}

#[tokio::test]
async fn unresponsive_addresses_do_not_delay_the_others() {
    let refusing = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let silent = busy(Ipv4Addr::LOCALHOST.into()).await;
    let server = start(Router::new().route("/", get(|| async { axum::Json(1) }))).await;
    let listener = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.unwrap();
    let ipv6 = listener.local_addr().unwrap();
    let router = Router::new().route("/", get(|| async { axum::Json(6) }));
    tokio::spawn(serve(listener, router, CancellationToken::new(), ServerOptions::default()));
    for (addresses, response) in [
        (vec![refusing, refusing, server.address], 1),
        (vec![silent.address, refusing, server.address], 1),
        (vec![silent.address, silent.address, ipv6], 6),
    ] {
        let begin = std::time::Instant::now();
        assert_eq!(client(addresses.clone()).get_json::<u8>("/").await.unwrap(), response, "{addresses:?}");
        // Less than the connect timeout of one address.
        assert!(begin.elapsed() < Duration::from_secs(2), "{addresses:?} took {:?}", begin.elapsed());
    }
    let error = client(vec![refusing, refusing]).get_json::<u8>("/").await.unwrap_err();
    assert!(matches!(&error, ClientError::Connect { reason, .. } if reason.contains("refused")), "{error}");
}
