//! Watches that connect only while their service has instances. A proxy counts their connections.

use std::net::SocketAddr;
use std::sync::Arc;

use flynn_discoverd_client::{Client, InstanceWatch, InstanceWatcher};
use flynn_types::discoverd::EventKind;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::rig::*;

const LIST_RESPONSE: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\nConnection: close\r\n\r\n[]";

struct Proxy {
    watcher: InstanceWatcher,
    state: Arc<Mutex<ProxyState>>,
}

#[derive(Default)]
struct ProxyState {
    connections: Vec<JoinHandle<std::io::Result<()>>>,
    is_earlier_release: bool,
    /// New connections wait while a test holds this lock.
    gate: Arc<tokio::sync::Mutex<()>>,
}

impl Proxy {
    /// Returns when the shared stream has been replayed.
    async fn start(node: &TestNode) -> Self {
        let listener = listener().await;
        let client = Client::from_list(&listener.local_addr().unwrap().to_string()).unwrap();
        let proxy = Self { watcher: InstanceWatcher::start(client), state: Arc::default() };

        let (server, state) = (node.addr, Arc::clone(&proxy.state));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut state = state.lock();
                let gate = Arc::clone(&state.gate);
                let forwarding = forward(stream, server, state.is_earlier_release);
                let connection = tokio::spawn(async move {
                    drop(gate.lock().await);
                    forwarding.await
                });
                state.connections.push(connection);
            }
        });

        eventually("the replay", || async {
            proxy.watcher.watch("probe").next().now_or_never().ok_or_else(|| "no event".to_owned())
        })
        .await;
        proxy
    }

    fn cut_connections(&self) {
        self.state.lock().connections.iter().for_each(JoinHandle::abort);
    }

    async fn wait_for_open_connections(&self, count: usize) {
        eventually("the number of connections", || async {
            let open = self.state.lock().connections.iter().filter(|task| !task.is_finished()).count();
            if open == count { Ok(()) } else { Err(format!("{open} are open")) }
        })
        .await;
    }
}

async fn forward(client: TcpStream, server: SocketAddr, is_earlier_release: bool) -> std::io::Result<()> {
    let mut client = BufReader::new(client);
    if is_earlier_release && client.fill_buf().await?.starts_with(b"GET /services ") {
        return client.write_all(LIST_RESPONSE.as_bytes()).await;
    }
    tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await.map(drop)
}

async fn expect_events(watch: &mut InstanceWatch, kinds: &[EventKind]) {
    for kind in kinds {
        assert_eq!(tokio::time::timeout(limit(), watch.next()).await.unwrap().kind, *kind);
    }
}

#[tokio::test]
async fn five_hundred_empty_services_share_one_connection() {
    let node = single().await;
    let proxy = Proxy::start(&node).await;

    let mut watches: Vec<_> = (0..500).map(|number| proxy.watcher.watch(&format!("app{number}"))).collect();
    for watch in &mut watches {
        expect_events(watch, &[EventKind::Current]).await;
    }

    assert_eq!(proxy.state.lock().connections.len(), 1);
}

#[tokio::test]
async fn a_service_has_a_connection_only_while_it_has_instances() {
    let node = single().await;
    node.add_service("a", "oldest").await;
    let proxy = Proxy::start(&node).await;
    let mut watch = proxy.watcher.watch("a");
    expect_events(&mut watch, &[EventKind::Current]).await;
    drop(proxy.watcher.watch("a"));

    for number in 1..=3 {
        let id = node.register("a", number).await;
        expect_events(&mut watch, &[EventKind::Up, EventKind::Leader, EventKind::Current]).await;
        proxy.wait_for_open_connections(2).await;

        node.delete(&format!("/services/a/instances/{id}")).await.ok();
        expect_events(&mut watch, &[EventKind::Down, EventKind::Leader]).await;
        tokio::select! {
            () = proxy.wait_for_open_connections(1) => {}
            event = watch.next() => panic!("unexpected event {event:?}"),
        }
    }
}

#[tokio::test]
async fn a_first_instance_is_found_after_a_reconnect_to_this_release_or_an_earlier_one() {
    for is_earlier_release in [false, true] {
        let node = single().await;
        node.add_service("a", "oldest").await;
        let proxy = Proxy::start(&node).await;
        let mut watch = proxy.watcher.watch("a");
        expect_events(&mut watch, &[EventKind::Current]).await;

        proxy.state.lock().is_earlier_release = is_earlier_release;
        proxy.cut_connections();
        node.register("a", 1).await;

        expect_events(&mut watch, &[EventKind::Up]).await;
    }
}

#[tokio::test]
async fn a_service_that_gets_an_instance_during_a_reconnect_is_not_reported_as_empty() {
    let node = single().await;
    node.add_service("a", "oldest").await;
    let proxy = Proxy::start(&node).await;

    let gate = Arc::clone(&proxy.state.lock().gate);
    let closed_gate = gate.lock().await;
    proxy.cut_connections();
    node.register("a", 1).await;
    proxy.wait_for_open_connections(1).await;

    let mut watch = proxy.watcher.watch("a");
    assert!(watch.next().now_or_never().is_none());
    drop(closed_gate);
    expect_events(&mut watch, &[EventKind::Up, EventKind::Leader, EventKind::Current]).await;
}

#[tokio::test]
async fn a_removed_service_loses_its_leader_and_its_connection() {
    let node = single().await;
    node.add_service("a", "oldest").await;
    node.register("a", 1).await;
    let proxy = Proxy::start(&node).await;
    let mut watch = proxy.watcher.watch("a");
    expect_events(&mut watch, &[EventKind::Up, EventKind::Leader, EventKind::Current]).await;

    node.delete("/services/a").await.ok();

    expect_events(&mut watch, &[EventKind::Down, EventKind::Leader]).await;
    proxy.wait_for_open_connections(1).await;
}

#[tokio::test]
async fn the_shared_stream_has_only_names_and_says_down_only_for_the_last_instance() {
    let node = single().await;
    node.add_service("a", "oldest").await;
    node.add_service("empty", "oldest").await;
    let ids = [node.register("a", 1).await, node.register("a", 2).await];
    let mut events = node.events("/services").await;

    for id in ids {
        node.delete(&format!("/services/a/instances/{id}")).await.ok();
    }

    for (service, kind) in
        [("a", EventKind::Up), ("", EventKind::Current), ("a", EventKind::Up), ("a", EventKind::Down)]
    {
        let event = events.next().await;
        assert_eq!((event.service.as_str(), event.kind, event.instance), (service, kind, None));
    }
}
