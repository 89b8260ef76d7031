//! TCP routes.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use flynn_router::Settings;
use flynn_router::proxy_protocol::{Parsed, parse};
use flynn_router::source::Change;
use flynn_types::router::Route;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};

use crate::backend::Backend;
use crate::client::Client;
use crate::rig::{LOOPBACK, Rig, eventually, members, settings, tcp_route, with_leader, within};

/// Sends a greeting, and echoes the client's bytes after its EOF.
async fn greeter(greeting: &'static str) -> Backend {
    Backend::scripted(move |mut backend| async move {
        backend.send(greeting).await;
        let received = backend.rest().await;
        backend.send(received).await;
    })
    .await
}

/// Sends `asdf`, half-closes and returns the reply, or `None` if the connection is refused.
async fn talk(port: u16) -> Option<String> {
    let stream = within(TcpStream::connect(SocketAddr::new(LOOPBACK, port))).await.ok()?;
    let mut client = Client::new(stream);
    within(client.stream.write_all(b"asdf")).await.ok()?;
    within(client.stream.shutdown()).await.ok()?;
    Some(String::from_utf8_lossy(&client.rest().await).into_owned())
}

#[tokio::test]
async fn a_port_is_open_while_it_has_a_route() {
    let (one, two) = (greeter("one ").await, greeter("two ").await);
    let port = flynn_test_support::port::reserve();
    let rig = Rig::start(vec![], vec![members("1", &[one.address]), members("2", &[two.address])]).await;
    assert_eq!(talk(port).await, None, "a port without a route refuses");
    rig.set(tcp_route(port, "1")).await;
    eventually(Some("one asdf".to_owned()), async || talk(port).await).await;
    rig.set(Route { service: "2".into(), ..tcp_route(port, "1") }).await;
    for _ in 0..50 {
        assert_eq!(talk(port).await.as_deref(), Some("two asdf"), "from the change on");
    }
    rig.members(members("2", &[one.address])).await;
    assert_eq!(talk(port).await.as_deref(), Some("one asdf"));
    rig.remove(&format!("tcp-{port}")).await;
    eventually(None, async || talk(port).await).await;
}

#[tokio::test]
async fn a_route_that_is_removed_while_the_router_starts_closes_its_port() {
    // The removal races with the start of the worker threads.
    for _ in 0..30 {
        let port = flynn_test_support::port::reserve();
        let rig = Rig::start(vec![tcp_route(port, "s")], vec![]).await;
        rig.remove(&format!("tcp-{port}")).await;
        eventually(false, async || TcpStream::connect((LOOPBACK, port)).await.is_ok()).await;
    }
}

#[tokio::test]
async fn the_leader_gets_the_connections() {
    let (one, two) = (greeter("one ").await, greeter("two ").await);
    let port = flynn_test_support::port::reserve();
    let addresses = [one.address, two.address];
    let leads = Route { leader: true, ..tcp_route(port, "s") };
    let rig = Rig::start(vec![leads], vec![with_leader("s", &addresses, two.address)]).await;
    eventually(Some("two asdf".to_owned()), async || talk(port).await).await;
    rig.members(with_leader("s", &addresses, one.address)).await;
    for _ in 0..20 {
        assert_eq!(talk(port).await.as_deref(), Some("one asdf"));
    }
}

#[tokio::test]
async fn routes_at_the_start_are_served_and_lists_again_change_nothing() {
    let backend = greeter("hi ").await;
    let port = flynn_test_support::port::reserve();
    let rig = Rig::start(vec![tcp_route(port, "s")], vec![members("s", &[backend.address])]).await;
    eventually(Some("hi asdf".to_owned()), async || talk(port).await).await;
    let files = || std::fs::read_dir("/proc/self/fd").expect("Linux").count();
    for _ in 0..10 {
        rig.apply(Change::Routes(vec![tcp_route(port, "s")])).await;
    }
    let before = files();
    for _ in 0..10 {
        rig.apply(Change::Routes(vec![tcp_route(port, "s")])).await;
        assert_eq!(talk(port).await.as_deref(), Some("hi asdf"));
    }
    eventually(true, async || files() <= before).await;
}

#[tokio::test]
async fn without_backends_connections_close_and_the_router_keeps_serving() {
    let port = flynn_test_support::port::reserve();
    let rig = Rig::start(vec![tcp_route(port, "s")], vec![]).await;
    eventually(true, async || TcpStream::connect((LOOPBACK, port)).await.is_ok()).await;
    for _ in 0..1000 {
        let mut client = Client::connect((LOOPBACK, port).into()).await;
        assert!(client.is_closed().await);
    }
    let backend = greeter("hi ").await;
    rig.members(members("s", &[backend.address])).await;
    assert_eq!(talk(port).await.as_deref(), Some("hi asdf"));
}

#[tokio::test]
async fn a_port_that_is_taken_is_waited_for() {
    let backend = greeter("hi ").await;
    let taken = TcpListener::bind((LOOPBACK, 0)).await.expect("a free port");
    let (port, other) = (taken.local_addr().expect("it is bound").port(), flynn_test_support::port::reserve());
    let routes = vec![tcp_route(port, "s"), tcp_route(other, "s")];
    let _rig = Rig::start(routes, vec![members("s", &[backend.address])]).await;
    eventually(Some("hi asdf".to_owned()), async || talk(other).await).await;
    drop(taken);
    eventually(Some("hi asdf".to_owned()), async || talk(port).await).await;
}

#[tokio::test]
async fn backends_learn_of_their_clients_where_a_route_says_so() {
    let backend = greeter("").await;
    for (version, start) in
        [("v1", &b"PROXY TCP4 127.0.0.1 127.0.0.1 "[..]), ("v2", b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c")]
    {
        let port = flynn_test_support::port::reserve();
        let with_header = Route { proxy_protocol: version.into(), ..tcp_route(port, "s") };
        let rig = Rig::start(vec![with_header], vec![members("s", &[backend.address])]).await;
        eventually(true, async || TcpStream::connect((LOOPBACK, port)).await.is_ok()).await;
        let mut client = Client::connect((LOOPBACK, port).into()).await;
        let source = client.stream.local_addr().expect("connected");
        client.send("asdf").await;
        within(client.stream.shutdown()).await.expect("half of it closes");
        let received = client.rest().await;
        assert!(received.starts_with(start) && received.ends_with(b"asdf"), "{version}: {received:?}");
        let Ok(Parsed::Header { length, source: Some(reported) }) = parse(&received) else { panic!("{received:?}") };
        assert_eq!((length, reported), (received.len() - 4, source));
        drop(rig);
    }
}

#[tokio::test]
async fn backends_learn_of_clients_of_ipv6_too() {
    let backend = greeter("").await;
    let loopback = IpAddr::V6(Ipv6Addr::LOCALHOST);
    let port = TcpListener::bind((loopback, 0)).await.expect("a free port").local_addr().expect("bound").port();
    for version in ["v1", "v2"] {
        let settings = Settings { listen_tcp: Some(loopback), ..settings() };
        let with_header = Route { proxy_protocol: version.into(), ..tcp_route(port, "s") };
        let rig = Rig::with(settings, vec![with_header], vec![members("s", &[backend.address])]).await;
        eventually(true, async || TcpStream::connect((loopback, port)).await.is_ok()).await;
        let mut client = Client::connect((loopback, port).into()).await;
        let source = client.stream.local_addr().expect("connected");
        within(client.stream.shutdown()).await.expect("half of it closes");
        let received = client.rest().await;
        assert_eq!(parse(&received), Ok(Parsed::Header { length: received.len(), source: Some(source) }), "{version}");
        within(rig.serving.drain()).await;
    }
}
