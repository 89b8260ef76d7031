//! The stream of events that schedulers follow.

use std::time::Duration;

use flynn_router::{Limits, Settings};
use flynn_router_snapshot::{Item, Opening};
use flynn_types::router::{Certificate, Route, StreamEvent, StreamEventKind};

use crate::backend::Backend;
use crate::client::Client;
use crate::rig::{Rig, members, route, settings};

const ALL: &str = "set,remove,backend-up,backend-down,backend-drained";

/// A subscriber to the events of these kinds.
pub(crate) struct Subscriber(Client);

impl Subscriber {
    pub(crate) async fn new(rig: &Rig, kinds: &str) -> Self {
        let mut client = Client::connect(rig.serving.api_address().expect("there is an API")).await;
        client.send(format!("GET /events?types={kinds} HTTP/1.1\r\nHost: router\r\n\r\n")).await;
        let head = client.head().await;
        assert_eq!((head.status, head.header("content-type")), (200, Some("text/event-stream; charset=utf-8")));
        Self(client)
    }

    async fn next(&mut self) -> StreamEvent {
        let Item::Event(event) = self.next_item().await else { panic!("an opening instead of an event") };
        *event
    }

    async fn with_snapshot(rig: &Rig, known_digest: &str) -> (Self, Opening) {
        let mut subscriber = Self::new(rig, &format!("{ALL}&snapshot={known_digest}")).await;
        let Item::Opening(opening) = subscriber.next_item().await else { panic!("an event instead of the opening") };
        (subscriber, opening)
    }

    pub(crate) async fn next_item(&mut self) -> Item {
        loop {
            let line = self.0.line().await.expect("the stream goes on");
            if let Some(data) = line.strip_prefix("data: ") {
                return serde_json::from_str(data).expect("an event");
            }
        }
    }

    /// The next events in short: `set example.com/`, `backend-up <address>`.
    async fn summaries(&mut self, count: usize) -> Vec<String> {
        let mut summaries = Vec::new();
        for _ in 0..count {
            let event = self.next().await;
            let what = event.route.map(|route| route.id).or(event.backend.map(|backend| backend.addr));
            summaries.push(format!("{} {}", event.event.as_str(), what.expect("it is about something")));
        }
        summaries
    }
}

pub(crate) fn draining(domain: &str, service: &str) -> Route {
    Route { drain_backends: true, ..route(domain, service) }
}

#[tokio::test]
async fn route_events_omit_keys() {
    let rig = Rig::start(vec![], vec![]).await;
    let mut subscriber = Subscriber::new(&rig, "set,remove").await;
    let certificate = Certificate { cert: "CERT".into(), key: "SECRET".into(), ..Certificate::default() };
    let secret = Route { certificate: Some(certificate), tls_key: "SECRET".into(), ..route("example.com", "s") };
    rig.set(secret.clone()).await;
    rig.remove(&secret.id).await;
    let (set, remove) = (subscriber.next().await, subscriber.next().await);
    assert_eq!((set.event, remove.event), (StreamEventKind::Set, StreamEventKind::Remove));
    assert_eq!(set.route, Some(route("example.com", "s")), "all but the certificate");
    assert_eq!(remove.route, Some(route("example.com", "s")));
}

#[tokio::test]
async fn a_late_subscriber_gets_the_current_state_of_draining_routes() {
    let addresses: [std::net::SocketAddr; 3] = [1, 2, 3].map(|port| ([10, 0, 0, 1], port).into());
    let routes = vec![draining("example.com", "s"), route("other.com", "t")];
    let services = vec![members("s", &addresses[..2]), members("t", &addresses[2..])];
    let rig = Rig::start(routes, services).await;
    let mut subscriber = Subscriber::new(&rig, ALL).await;
    let replay = ["set example.com/", "backend-up 10.0.0.1:1", "backend-up 10.0.0.1:2"];
    assert_eq!(subscriber.summaries(3).await, replay);
    rig.members(members("t", &[])).await;
    rig.set(draining("third.com", "t")).await;
    assert_eq!(subscriber.summaries(1).await, ["set third.com/"], "the other service sent no event");
    rig.members(members("t", &addresses[2..])).await;
    assert_eq!(subscriber.summaries(1).await, ["backend-up 10.0.0.1:3"]);
    rig.remove("third.com/").await;
    let mut summaries = subscriber.summaries(3).await;
    summaries.sort();
    assert_eq!(summaries, ["backend-down 10.0.0.1:3", "backend-drained 10.0.0.1:3", "remove third.com/"]);
}

#[tokio::test]
async fn a_scheduler_gets_the_state_of_a_second_router_only_if_it_differs() {
    let start = || Rig::start(vec![draining("example.com", "s")], vec![members("s", &[])]);
    let (first, second) = (start().await, start().await);
    let (_, known) = Subscriber::with_snapshot(&first, "").await;
    assert_eq!(known.snapshot.unwrap().routes["example.com/"], "s");

    let (mut subscriber, opening) = Subscriber::with_snapshot(&second, &known.digest).await;
    assert_eq!(opening.snapshot, None);
    second.set(draining("other.com", "s")).await;
    assert_eq!(subscriber.summaries(1).await, ["set other.com/"]);

    let (_, opening) = Subscriber::with_snapshot(&second, &known.digest).await;
    assert_eq!(opening.snapshot.unwrap().routes.len(), 2);
}

#[tokio::test]
async fn a_backend_is_drained_when_its_last_request_and_tunnel_are_over() {
    let backend = Backend::scripted(async |mut backend| {
        let head = backend.head_of_request().await;
        if head.contains("Upgrade") || head.contains("upgrade") {
            backend.send("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n").await;
            backend.rest().await;
        } else {
            backend.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n").await;
            // The rest comes when the client asks for it on the next line.
            backend.head_of_request().await;
        }
    })
    .await;
    let rig = Rig::start(vec![draining("example.com", "s")], vec![members("s", &[backend.address])]).await;
    let address = backend.address;
    let mut subscriber = Subscriber::new(&rig, "backend-up,backend-down,backend-drained").await;
    assert_eq!(subscriber.summaries(1).await, [format!("backend-up {address}")]);
    let (mut request, mut tunnel) = (rig.client().await, rig.client().await);
    request.send("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
    request.head().await;
    tunnel.send("GET / HTTP/1.1\r\nHost: example.com\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n").await;
    assert_eq!(tunnel.head().await.status, 101);

    rig.members(members("s", &[])).await;
    assert_eq!(subscriber.summaries(1).await, [format!("backend-down {address}")]);
    assert_eq!(rig.get("example.com").await, "503 Service Unavailable\n", "new requests find nobody");
    assert_eq!(request.bytes(4).await, b"1\r\nx", "the open request goes on");
    // Another backend is announced meanwhile. The first is not drained until both connections have closed.
    let other = crate::rig::ClosedPort::new();
    drop(request);
    rig.members(members("s", &[other.address()])).await;
    assert_eq!(subscriber.summaries(1).await, [format!("backend-up {}", other.address())]);
    drop(tunnel);
    assert_eq!(subscriber.summaries(1).await, [format!("backend-drained {address}")]);
}

#[tokio::test]
async fn a_subscriber_that_reads_nothing_blocks_nothing() {
    let rig = Rig::start(vec![draining("example.com", "s")], vec![]).await;
    let _asleep = Subscriber::new(&rig, ALL).await;
    let mut nothing = Subscriber::new(&rig, "").await;
    let mut awake = Subscriber::new(&rig, "backend-up").await;
    let address: std::net::SocketAddr = ([10, 0, 0, 1], 1).into();
    for _ in 0..10_000 {
        rig.members(members("s", &[address])).await;
        rig.members(members("s", &[])).await;
        awake.next().await;
    }
    // Without types, the stream stays open but has no events.
    let silence = tokio::time::timeout(Duration::from_millis(100), nothing.next()).await;
    assert!(silence.is_err());
}

#[tokio::test]
async fn a_silent_stream_has_comments_and_nothing_else() {
    let limits = Limits { event_keep_alive: Duration::from_millis(50), ..Limits::default() };
    assert_eq!(Limits::default().event_keep_alive, Duration::from_secs(30));
    let rig = Rig::with(Settings { limits, ..settings() }, vec![draining("example.com", "s")], vec![]).await;
    let mut subscriber = Subscriber::new(&rig, "").await;
    rig.set(draining("other.com", "s")).await;
    // Each comment comes in a chunk of its own: its size, the comment, and the end of the chunk.
    for _ in 0..3 {
        assert_eq!(subscriber.0.bytes(7).await, b"2\r\n:\n\r\n");
    }
}

#[tokio::test]
async fn a_backend_is_drained_when_the_former_process_has_released_it_too() {
    let addresses: [std::net::SocketAddr; 2] = [1, 2].map(|port| ([10, 0, 0, 1], port).into());
    let predecessor = std::sync::Arc::new(flynn_router::PredecessorRequests::default());
    let routes = vec![draining("example.com", "s")];
    let rig = Rig::replacing(&predecessor, routes, vec![members("s", &addresses)]).await;
    let mut subscriber = Subscriber::new(&rig, "backend-down,backend-drained").await;
    rig.members(members("s", &addresses[1..])).await;
    assert_eq!(subscriber.summaries(1).await, ["backend-down 10.0.0.1:1"]);
    // Releasing another address, or the same address of another job, does not drain this backend.
    predecessor.mark_released("10.0.0.1:2 ".into());
    predecessor.mark_released("10.0.0.1:1 other-job".into());
    let early = tokio::time::timeout(Duration::from_millis(200), subscriber.next()).await;
    assert!(early.is_err(), "{early:?}");
    predecessor.mark_released("10.0.0.1:1 ".into());
    assert_eq!(subscriber.summaries(1).await, ["backend-drained 10.0.0.1:1"]);
    predecessor.mark_done();
    rig.members(members("s", &addresses[..1])).await;
    assert_eq!(subscriber.summaries(2).await, ["backend-down 10.0.0.1:2", "backend-drained 10.0.0.1:2"]);
}
