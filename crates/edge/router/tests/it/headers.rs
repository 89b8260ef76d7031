//! Checks that header rewriting is applied. The rules themselves have unit tests.

use flynn_router::Settings;
use http::Response;
use http_body_util::Full;
use hyper::body::Bytes;

use crate::backend::Backend;
use crate::rig::{Rig, members, route, settings};

async fn rig() -> (Backend, Rig) {
    let backend = Backend::named("b").await;
    let rig = Rig::start(vec![route("example.com", "s")], vec![members("s", &[backend.address])]).await;
    (backend, rig)
}

/// Sends a request with these lines; `Host` is added.
async fn round_trip(rig: &Rig, lines: &str) -> crate::client::RawResponse {
    rig.client().await.round_trip(format!("GET / HTTP/1.1\r\nHost: example.com\r\n{lines}\r\n")).await
}

fn is_uuid(text: &str) -> bool {
    text.len() == 36 && text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}

#[tokio::test]
async fn backends_learn_where_a_request_comes_from() {
    let (backend, rig) = rig().await;
    round_trip(&rig, "").await;
    let seen = backend.last();
    assert_eq!(seen.header("x-forwarded-port"), rig.http().port().to_string());
    assert_eq!(seen.header("x-forwarded-proto"), "http");
    assert_eq!(seen.header("x-forwarded-for"), "127.0.0.1");
    assert_eq!(seen.header("x-request-start").len(), 13);
    assert!(is_uuid(seen.header("x-request-id")));
}

#[tokio::test]
async fn client_supplied_headers_are_appended_to_or_replaced() {
    let (backend, rig) = rig().await;
    round_trip(&rig, "X-Forwarded-For: 192.168.1.1\r\nX-Request-Id: 123456789012\r\nX-Request-Start: 1\r\n").await;
    let seen = backend.last();
    assert_eq!(seen.header("x-forwarded-for"), "192.168.1.1, 127.0.0.1");
    assert!(is_uuid(seen.header("x-request-id")));
    assert_eq!(seen.header("x-request-start").len(), 13);
}

#[tokio::test]
async fn other_headers_pass_also_on_upgrades() {
    let (backend, rig) = rig().await;
    for connection in ["", "Connection: upgrade\r\nUpgrade: x\r\n"] {
        let lines =
            "Proxy-Authenticate: a\r\nProxy-Authorization: b\r\nVia: c\r\nForwarded: d\r\nX-Forwarded-Host: e\r\n";
        round_trip(&rig, &format!("{connection}{lines}")).await;
        let seen = backend.last();
        let names = ["proxy-authenticate", "proxy-authorization", "via", "forwarded", "x-forwarded-host"];
        assert_eq!(names.map(|name| seen.header(name)), ["a", "b", "c", "d", "e"]);
    }
    round_trip(&rig, "").await;
    let seen = backend.last();
    for name in ["via", "forwarded", "x-forwarded-host"] {
        assert_eq!(seen.header(name), "");
    }
}

#[tokio::test]
async fn a_clients_close_is_its_own() {
    let backend = Backend::named("b").await;
    // Each worker has connections of its own.
    let settings = Settings { workers: 1, ..settings() };
    let services = vec![members("s", &[backend.address])];
    let rig = Rig::with(settings, vec![route("example.com", "s")], services).await;
    let mut client = rig.client().await;
    let response = client.round_trip("GET / HTTP/1.1\r\nHost: example.com\r\nConnection: close\r\n\r\n").await;
    assert_eq!(response.header("connection"), Some("close"));
    assert!(client.is_closed().await);
    assert_eq!(backend.last().header("connection"), "");
    round_trip(&rig, "").await;
    assert_eq!(backend.connections(), 1, "the backend's connection is used again");
}

#[tokio::test]
async fn hop_by_hop_request_headers_are_removed() {
    let (backend, rig) = rig().await;
    round_trip(
        &rig,
        "Connection: x-a, x-b\r\nConnection: x-c\r\nX-A: 1\r\nX-B: 1\r\nX-C: 1\r\nX-D: 1\r\nUpgrade: u\r\n",
    )
    .await;
    let seen = backend.last();
    assert_eq!(
        ["x-a", "x-b", "x-c", "x-d", "upgrade", "connection"].map(|name| seen.header(name)),
        ["", "", "", "1", "", ""]
    );
}

#[tokio::test]
async fn hop_by_hop_response_headers_are_removed() {
    let backend = Backend::responding(|_| {
        let response = Response::builder().header("connection", "x-a").header("x-a", "1").header("x-b", "1");
        response.header("keep-alive", "5").header("upgrade", "u").body(Full::new(Bytes::from("b"))).expect("a response")
    })
    .await;
    let rig = Rig::start(vec![route("example.com", "s")], vec![members("s", &[backend.address])]).await;
    let answer = round_trip(&rig, "").await;
    assert_eq!(answer.header("x-a"), None);
    assert_eq!(answer.header("upgrade"), None);
    assert_eq!((answer.header("x-b"), answer.header("keep-alive")), (Some("1"), Some("5")));
}

#[tokio::test]
async fn nothing_is_made_up_and_nothing_unpacked() {
    let backend = Backend::responding(|_| {
        let response = Response::builder().header("content-encoding", "gzip");
        response.body(Full::new(Bytes::from_static(b"\x1f\x8b not really"))).expect("a response")
    })
    .await;
    let rig = Rig::start(vec![route("example.com", "s")], vec![members("s", &[backend.address])]).await;
    let answer = round_trip(&rig, "").await;
    assert_eq!(answer.body, b"\x1f\x8b not really");
    let seen = backend.last();
    assert_eq!(["user-agent", "accept-encoding", "accept"].map(|name| seen.header(name)), ["", "", ""]);
}

#[tokio::test]
async fn a_response_without_a_type_stays_without() {
    let (_backend, rig) = rig().await;
    let response = round_trip(&rig, "").await;
    assert_eq!(response.header("content-type"), None);
    assert!(response.header("date").is_some());
}
