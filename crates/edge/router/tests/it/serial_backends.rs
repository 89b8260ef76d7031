//! Apps that serve one connection at a time, like Python's `HTTPServer` with HTTP/1.1.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use flynn_router::{Limits, Settings};
use futures_util::future::join_all;
use tokio::net::TcpSocket;

use crate::backend::Backend;
use crate::client::Client;
use crate::rig::{LOOPBACK, Rig, eventually, members, route, settings};

const RESPONSE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nb";
const FORM: &str = "POST /form HTTP/1.1\r\nHost: example.com\r\nContent-Length: 0\r\n\r\n";
/// The length of `HTTPServer`'s queue of connections.
const BACKLOG: u32 = 5;

/// Starts an app that accepts the next connection only when the present one has ended.
fn serial_app() -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(LOOPBACK, 0)).unwrap();
    let address = socket.local_addr().unwrap();
    let listener = socket.listen(BACKLOG).unwrap();

    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut peer = Client::new(stream);
            while !peer.head_of_request().await.is_empty() {
                peer.send(RESPONSE).await;
            }
        }
    });
    address
}

async fn rig_of(app: SocketAddr, limits: Limits) -> Rig {
    Rig::with(Settings { limits, ..settings() }, vec![route("example.com", "s")], vec![members("s", &[app])]).await
}

#[tokio::test]
async fn several_visitors_read_pages_and_send_forms() {
    let rig = rig_of(serial_app(), Limits::default()).await;
    let visit = async || {
        for _ in 0..5 {
            assert_eq!(rig.get("example.com").await, "200 b");
            assert_eq!(rig.client().await.round_trip(FORM).await.status, 200);
        }
    };

    join_all((0..5).map(|_| visit())).await;
}

#[tokio::test]
async fn a_second_visitor_reaches_an_app_that_still_waits_on_the_first_connection() {
    let rig = rig_of(serial_app(), Limits::default()).await;
    assert_eq!(rig.get("example.com").await, "200 b");

    // An upgrade always opens a connection, as does any request that reaches another worker.
    let response = rig.client().await.round_trip(crate::upgrades::UPGRADE).await;

    assert_eq!(response.status, 200);
}

#[tokio::test]
async fn a_visitor_sends_a_form_after_a_pause() {
    let rig = rig_of(serial_app(), Limits { pooled_idle_without_retry: Duration::ZERO, ..Limits::default() }).await;
    let mut client = rig.client().await;
    assert_eq!(client.get("example.com", "/form").await.text(), "b");

    assert_eq!(client.round_trip(FORM).await.status, 200);
}

#[tokio::test]
async fn a_form_after_a_pause_leaves_no_old_connection_behind() {
    // This app answers all connections at once, so the router has no reason to suspend keep-alive.
    let closed = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&closed);
    let app = Backend::scripted(move |mut peer| {
        let count = Arc::clone(&count);
        async move {
            while !peer.head_of_request().await.is_empty() {
                peer.send(RESPONSE).await;
            }
            count.fetch_add(1, Ordering::SeqCst);
        }
    })
    .await;
    let rig = rig_of(app.address, Limits { pooled_idle_without_retry: Duration::ZERO, ..Limits::default() }).await;
    let mut client = rig.client().await;
    assert_eq!(client.get("example.com", "/form").await.text(), "b");

    assert_eq!(client.round_trip(FORM).await.status, 200);

    eventually((2, 1), async || (app.connections(), closed.load(Ordering::SeqCst))).await;
}

#[tokio::test]
async fn a_busy_app_gets_its_pool_back_after_a_pause() {
    // The app says whether the router keeps the connection. It never answers a form.
    let app = Backend::scripted(async |mut peer| {
        loop {
            let head = peer.head_of_request().await.to_lowercase();
            if head.is_empty() {
                return;
            }
            if head.starts_with("post") {
                std::future::pending::<()>().await;
            }
            let body = if head.contains("connection: close") { "once" } else { "kept" };
            peer.send(&format!("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n{body}")).await;
        }
    })
    .await;
    let rig = rig_of(app.address, Limits { pooled_idle_without_retry: Duration::ZERO, ..Limits::default() }).await;
    assert_eq!(rig.get("example.com").await, "200 kept");
    let mut waiting = rig.client().await;
    waiting.send(FORM).await;
    // The router checks a silent host with new connections. By its second check, it has suspended keep-alive.
    eventually(true, async || app.connections() >= 4).await;

    let mut client = rig.client().await;
    for _ in 0..1000 {
        assert_eq!(client.get("example.com", "/").await.text(), "once");
    }
    eventually("kept".to_owned(), async || rig.client().await.get("example.com", "/").await.text()).await;
}
