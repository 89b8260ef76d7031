//! Hung backends, which accept connections but never respond; slow backends; and backends on unreachable hosts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use flynn_router::{Limits, Settings};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::backend::Backend;
use crate::client::Client;
use crate::rig::{LOOPBACK, Rig, eventually, members, route, settings, within};

fn impatient() -> Settings {
    Settings { limits: Limits { backend_silence: Duration::from_millis(100), ..Limits::default() }, ..settings() }
}

#[tokio::test]
async fn a_request_leaves_a_backend_that_hangs_unless_it_changes_something() {
    let silent = Backend::scripted(async |mut peer| drop(peer.rest().await)).await;
    let rig = Rig::with(impatient(), vec![route("example.com", "s")], vec![members("s", &[silent.address])]).await;
    let (mut get, mut put) = (rig.client().await, rig.client().await);
    get.send("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
    put.send("PUT / HTTP/1.1\r\nHost: example.com\r\nContent-Length: 0\r\n\r\n").await;
    // Both requests wait on the only backend.
    eventually(true, async || silent.connections() >= 3).await;
    let good = Backend::named("good").await;
    rig.members(members("s", &[silent.address, good.address])).await;
    assert_eq!(get.response(false).await.text(), "good");
    for _ in 0..20 {
        assert_eq!(rig.get("example.com").await, "200 good", "new requests avoid it");
    }
    let moved = tokio::time::timeout(Duration::from_millis(500), put.head()).await;
    assert!(moved.is_err(), "it may be carried out where it is, later");
}

#[tokio::test]
async fn a_slow_backend_that_responds_to_probes_keeps_its_request() {
    let (released, scripts_released) = {
        let released = Arc::new(Semaphore::new(0));
        (Arc::clone(&released), released)
    };
    let slow = Backend::scripted(move |mut peer| {
        let released = Arc::clone(&scripts_released);
        async move {
            let head = peer.head_of_request().await;
            if !head.starts_with("OPTIONS * ") {
                drop(released.acquire().await);
            }
            peer.send("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nslow").await;
        }
    })
    .await;
    let rig = Rig::with(impatient(), vec![route("example.com", "s")], vec![members("s", &[slow.address])]).await;
    let mut client = rig.client().await;
    client.send("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
    eventually(true, async || slow.connections() >= 1).await;
    let other = Backend::named("other").await;
    rig.members(members("s", &[slow.address, other.address])).await;
    eventually(true, async || slow.connections() >= 4).await;
    released.add_permits(1);
    assert_eq!(client.response(false).await.text(), "slow");
    assert_eq!(other.connections(), 0);
}

/// A backend whose host can lose power: new connections time out, and existing ones stay silent.
struct LostHostBackend(TcpListener);

impl LostHostBackend {
    fn new() -> Self {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("a socket");
        socket.bind(&SocketAddr::new(LOOPBACK, 0).into()).expect("a free port");
        socket.listen(0).expect("a listener");
        socket.set_nonblocking(true).expect("a setting");
        Self(TcpListener::from_std(socket.into()).expect("a listener"))
    }

    fn address(&self) -> SocketAddr {
        self.0.local_addr().expect("it is bound")
    }

    /// Accepts a connection and reads a request.
    async fn request(&self) -> Client {
        let mut peer = Client::new(within(self.0.accept()).await.expect("a connection").0);
        peer.head_of_request().await;
        peer
    }

    /// Fills the accept queue, so that further connections time out.
    async fn lose_power(&self) -> Vec<TcpStream> {
        let mut queue = Vec::new();
        let connect = || tokio::time::timeout(Duration::from_millis(300), TcpStream::connect(self.address()));
        while let Ok(waiting) = connect().await {
            queue.push(waiting.expect("a connection"));
        }
        queue
    }
}

fn doubtful() -> Settings {
    let limits = Limits { dial: Duration::from_millis(300), ..impatient().limits };
    Settings { workers: 1, limits, ..settings() }
}

const CHANGE: &str = "POST / HTTP/1.1\r\nHost: example.com\r\nContent-Length: 0\r\n\r\n";

#[tokio::test]
async fn an_unsafe_request_avoids_an_unreachable_host() {
    let doomed = LostHostBackend::new();
    let good = Backend::named("good").await;
    let rig = Rig::with(doubtful(), vec![route("example.com", "s")], vec![members("s", &[doomed.address()])]).await;
    let responding = async {
        let mut peer = doomed.request().await;
        peer.send("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nlast").await;
        peer
    };
    let (response, _kept) = tokio::join!(rig.get("example.com"), responding);
    assert_eq!(response, "200 last");
    let _queue = doomed.lose_power().await;
    // Let the backend be silent for the idle threshold.
    tokio::time::sleep(Duration::from_secs(1)).await;
    rig.members(members("s", &[doomed.address(), good.address])).await;
    for _ in 0..10 {
        assert_eq!(within(rig.client().await.round_trip(CHANGE)).await.text(), "good");
    }
}

#[tokio::test]
async fn a_request_waiting_on_an_unreachable_host_gets_a_response() {
    let doomed = LostHostBackend::new();
    let rig = Rig::with(doubtful(), vec![route("example.com", "s")], vec![members("s", &[doomed.address()])]).await;
    let mut client = rig.client().await;
    client.send(CHANGE).await;
    let _peer = doomed.request().await;
    let _queue = doomed.lose_power().await;
    assert_eq!(within(client.response(false)).await.status, 503);
}

#[tokio::test]
async fn a_change_at_a_controller_on_a_lost_host_fails_early_and_can_be_repeated() {
    // A request to an app would wait for ten minutes.
    let limits = Limits { backend_silence: Duration::from_secs(300), ..doubtful().limits };
    let doomed = LostHostBackend::new();
    let good = Backend::named("good").await;
    let routes = vec![route("example.com", "controller")];
    let rig =
        Rig::with(Settings { limits, ..doubtful() }, routes, vec![members("controller", &[doomed.address()])]).await;

    let mut client = rig.client().await;
    client.send(CHANGE).await;
    let _peer = doomed.request().await;
    rig.members(members("controller", &[doomed.address(), good.address])).await;
    let _queue = doomed.lose_power().await;

    assert_eq!(within(client.response(false)).await.status, 503);
    assert_eq!(good.connections(), 0, "the lost controller may have made the change");
    assert_eq!(within(rig.client().await.round_trip(CHANGE)).await.text(), "good");
}
