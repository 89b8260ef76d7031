//! UDP routes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use flynn_router::Settings;
use flynn_test_support::port::reserve;
use flynn_types::router::Route;
use tokio::net::{TcpStream, UdpSocket};

use crate::rig::{LOOPBACK, Rig, eventually, members, settings, tcp_route, within};

/// A datagram is lost while the router has not bound its port.
const RESEND_DELAY: Duration = Duration::from_millis(100);

fn udp_route(port: u16) -> Route {
    Route { proxy_protocol: Route::UDP.into(), ..tcp_route(port, "game") }
}

/// Starts a backend that replies to each datagram with its name, the sender's address, and the datagram.
async fn echo(name: &'static str) -> SocketAddr {
    let socket = UdpSocket::bind((LOOPBACK, 0)).await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok((len, sender)) = socket.recv_from(&mut buffer).await {
            let reply = format!("{name} {sender} {}", String::from_utf8_lossy(&buffer[..len]));
            socket.send_to(reply.as_bytes(), sender).await.unwrap();
        }
    });
    address
}

struct Client(UdpSocket);

impl Client {
    async fn of(ip: IpAddr, port: u16) -> Self {
        let socket = UdpSocket::bind((LOOPBACK, 0)).await.unwrap();
        socket.connect((ip, port)).await.unwrap();
        Self(socket)
    }

    /// Sends a text until it comes back, and returns the backend's name with the session's address.
    async fn ask(&self, text: &str) -> String {
        let mut buffer = vec![0; 1 << 16];
        within(async {
            loop {
                let _ = self.0.send(text.as_bytes()).await;
                while let Ok(Ok(len)) = tokio::time::timeout(RESEND_DELAY, self.0.recv(&mut buffer)).await {
                    if let Some(session) = String::from_utf8_lossy(&buffer[..len]).strip_suffix(&format!(" {text}")) {
                        return session.to_owned();
                    }
                }
            }
        })
        .await
    }
}

#[tokio::test]
async fn a_player_stays_with_one_job_until_a_deployment_replaces_it() {
    let port = reserve();
    let rig = Rig::start(vec![udp_route(port)], vec![members("game", &[echo("one").await, echo("two").await])]).await;
    let player = Client::of(LOOPBACK, port).await;

    let session = player.ask("hello").await;
    for len in (0..20).chain([60_000]) {
        assert_eq!(player.ask(&"x".repeat(len)).await, session);
    }
    assert_ne!(Client::of(LOOPBACK, port).await.ask("hello").await, session);

    rig.members(members("game", &[echo("new").await])).await;
    assert!(player.ask("again").await.starts_with("new "));
}

#[tokio::test]
async fn a_client_of_a_hosts_second_address_gets_its_replies_from_that_address() {
    for listen_tcp in [None, Some(Ipv4Addr::UNSPECIFIED.into())] {
        let port = reserve();
        let services = vec![members("game", &[echo("one").await])];
        let _rig = Rig::with(Settings { listen_tcp, ..settings() }, vec![udp_route(port)], services).await;

        let client = Client::of(Ipv4Addr::new(127, 0, 0, 2).into(), port).await;
        assert!(client.ask("hello").await.starts_with("one "));
    }
}

#[tokio::test]
async fn a_route_opens_only_the_protocol_that_it_names() {
    let port = reserve();
    let rig = Rig::start(vec![tcp_route(port, "game")], vec![members("game", &[echo("one").await])]).await;
    let accepts_tcp = async || TcpStream::connect((LOOPBACK, port)).await.is_ok();
    let has_udp = async || UdpSocket::bind((LOOPBACK, port)).await.is_err();
    eventually(true, accepts_tcp).await;
    assert!(!has_udp().await);

    rig.set(udp_route(port)).await;
    Client::of(LOOPBACK, port).await.ask("hello").await;
    eventually(false, accepts_tcp).await;

    rig.remove(&udp_route(port).id).await;
    eventually(false, has_udp).await;
}

#[tokio::test]
async fn many_passing_clients_end_neither_active_sessions_nor_those_of_other_routes() {
    let (busy, quiet) = (reserve(), reserve());
    let mut settings = settings();
    settings.limits.udp_sessions = 32;
    let services = vec![members("game", &[echo("one").await])];
    let _rig = Rig::with(settings, vec![udp_route(busy), udp_route(quiet)], services).await;

    let (active, neighbour) = (Client::of(LOOPBACK, busy).await, Client::of(LOOPBACK, quiet).await);
    let (own_session, other_session) = (active.ask("hello").await, neighbour.ask("hello").await);
    let open_files = || std::fs::read_dir("/proc/self/fd").unwrap().count();
    let before = open_files();

    for round in 0..100 {
        Client::of(LOOPBACK, busy).await.ask("once").await;
        assert_eq!(active.ask(&round.to_string()).await, own_session);
    }
    assert_eq!(neighbour.ask("again").await, other_session);
    assert!(open_files() < before + 32, "the sessions keep their sockets");
}
