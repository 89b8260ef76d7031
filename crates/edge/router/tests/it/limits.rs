//! Limits on clients.

use std::time::Duration;

use flynn_router::{Limits, Settings};
use flynn_types::router::Route;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::backend::Backend;
use crate::client::from;
use crate::rig::{Rig, eventually, members, route, settings, within};
use crate::tls::{Authority, http2_of, with_certificate};

fn aborts(rig: &Rig, reason: &str) -> Option<f64> {
    rig.metric(&format!("flynn_router_clients_ended_total{{reason=\"{reason}\"}} "))
}

async fn rig_with(limits: Limits, routes: Vec<Route>, backend: &Backend) -> Rig {
    Rig::with(Settings { limits, ..settings() }, routes, vec![members("s", &[backend.address])]).await
}

#[tokio::test]
async fn a_route_in_maintenance_says_so_and_leaves_its_backends_alone() {
    let backend = Backend::named("b").await;
    let rig = Rig::start(vec![route("example.com", "s")], vec![members("s", &[backend.address])]).await;
    let mut client = rig.client().await;
    assert_eq!(client.get("example.com", "/").await.text(), "b");
    rig.set(Route { maintenance: true, ..route("example.com", "s") }).await;
    let id = "12345678901234567890";
    let mut round_trip = async |accept: &str| {
        let lines = format!("Host: example.com\r\nAccept: {accept}\r\nX-Request-Id: {id}");
        let response = client.round_trip(format!("GET / HTTP/1.1\r\n{lines}\r\n\r\n")).await;
        assert_eq!((response.status, response.header("retry-after")), (503, Some("120")), "{accept}");
        assert_eq!(response.header("x-request-id"), Some(id));
        response
    };
    assert_eq!(round_trip("*/*").await.text(), "Down for maintenance\n");
    let page = round_trip("text/html,*/*;q=0.8").await;
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    assert!(page.text().contains("maintenance") && page.text().contains(id), "{}", page.text());
    let json: serde_json::Value = serde_json::from_slice(&round_trip("application/json").await.body).expect("JSON");
    assert_eq!((&json["code"], &json["retry"], &json["request_id"]), (&"maintenance".into(), &true.into(), &id.into()));
    assert_eq!(backend.received().len(), 1);
    rig.set(route("example.com", "s")).await;
    assert_eq!(rig.get("example.com").await, "200 b");
}

#[tokio::test]
async fn bodies_over_a_routes_limit_are_refused_however_they_come() {
    let backend = Backend::named("b").await;
    let limited = Route { max_body_bytes: 1000, ..route("example.com", "s") };
    let rig = rig_with(Limits::default(), vec![limited, route("other.com", "s")], &backend).await;
    let post = |host: &str, lines: &str| format!("POST / HTTP/1.1\r\nHost: {host}\r\n{lines}\r\n\r\n");
    let chunk = format!("1f4\r\n{}\r\n", "x".repeat(500));
    for (name, request, status) in [
        ("a length that fits", post("example.com", "Content-Length: 1000") + &"x".repeat(1000), 200),
        ("a length that does not", post("example.com", "Content-Length: 1001"), 413),
        ("a length, asked first", post("example.com", "Content-Length: 1001\r\nExpect: 100-continue"), 413),
        ("a body behind it", post("example.com", "Content-Length: 2000000") + &"x".repeat(2_000_000), 413),
        ("chunks that fit", post("example.com", "Transfer-Encoding: chunked") + &chunk + &chunk + "0\r\n\r\n", 200),
        ("chunks that do not", post("example.com", "Transfer-Encoding: chunked") + &chunk.repeat(3), 413),
        ("more chunks", post("example.com", "Transfer-Encoding: chunked") + &chunk.repeat(4000), 413),
        ("another route", post("other.com", "Content-Length: 1001") + &"x".repeat(1001), 200),
    ] {
        let mut client = rig.client().await;
        let response = client.round_trip(request).await;
        assert_eq!(response.status, status, "{name}");
        if status == 413 {
            assert_eq!(
                (response.text().as_str(), response.header("connection")),
                ("Content Too Large\n", Some("close"))
            );
            assert!(client.is_closed().await, "{name}");
        }
    }
    assert_eq!(aborts(&rig, "large_body"), Some(5.0));
    assert!(backend.received().iter().all(|seen| seen.body.len() <= 1001));
    // The client is to blame, so the backend is not ejected.
    assert_eq!(rig.get("example.com").await, "200 b");
}

#[tokio::test]
async fn bodies_over_a_routes_limit_are_refused_over_http2() {
    let authority = Authority::new();
    let backend = Backend::named("b").await;
    let limited = Route { max_body_bytes: 1000, ..route("a.org", "s") };
    let routes = vec![with_certificate(limited, &authority.issue(&["a.org"]))];
    let rig = rig_with(Limits::default(), routes, &backend).await;
    let mut sender = http2_of(&authority, &rig, "a.org").await;
    for (size, status) in [(1000, 200), (1001, 413), (1_000_000, 413), (10, 200)] {
        for has_length in [true, false] {
            let body = Full::new(Bytes::from(vec![b'x'; size]));
            let body = if has_length { body.boxed() } else { body.map_frame(|frame| frame).boxed() };
            let request = Request::post("https://a.org/").body(body).expect("a request");
            let response = within(sender.send_request(request)).await.expect("a response");
            assert_eq!(response.status(), status, "{size} {has_length}");
        }
    }
}

#[tokio::test]
async fn a_body_that_comes_too_slowly_is_given_up() {
    let backend = Backend::named("b").await;
    let limits = Limits { body_timeout: Duration::from_millis(200), min_body_bytes: 100, ..Limits::default() };
    let rig = rig_with(limits, vec![route("example.com", "s")], &backend).await;
    let mut client = rig.client().await;
    client.send("POST / HTTP/1.1\r\nHost: example.com\r\nContent-Length: 1000\r\n\r\nx").await;
    let response = client.response(false).await;
    assert_eq!((response.status, response.text().as_str()), (408, "Request Timeout\n"));
    assert!(client.is_closed().await);
    assert_eq!(aborts(&rig, "slow_body"), Some(1.0));
    assert_eq!(rig.get("example.com").await, "200 b", "the backend did nothing wrong");
}

#[tokio::test]
async fn an_upload_may_be_slow_once_the_response_has_started() {
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\n").await;
        // The request's body comes in two halves, each answered.
        for _ in 0..2 {
            let half = backend.bytes(4).await;
            backend.send(half).await;
        }
    })
    .await;
    let limits = Limits { body_timeout: Duration::from_millis(50), ..Limits::default() };
    let rig = rig_with(limits, vec![route("example.com", "s")], &backend).await;
    let mut client = rig.client().await;
    client.send("POST / HTTP/1.1\r\nHost: example.com\r\nContent-Length: 8\r\n\r\nping").await;
    assert_eq!(client.head().await.status, 200);
    assert_eq!(client.bytes(4).await, b"ping");
    // Longer than the limit; a real time, because it is what is measured.
    tokio::time::sleep(Duration::from_millis(200)).await;
    client.send("pong").await;
    assert_eq!(client.bytes(4).await, b"pong");
}

#[tokio::test]
async fn a_client_that_stops_reading_is_disconnected() {
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n").await;
        while backend.stream.write_all(&[b'x'; 1 << 16]).await.is_ok() {}
    })
    .await;
    let limits = Limits { write_timeout: Duration::from_millis(300), ..Limits::default() };
    let rig = rig_with(limits, vec![route("example.com", "s")], &backend).await;
    let mut client = rig.client().await;
    client.send("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
    let in_flight = "flynn_router_requests_in_flight{route=\"example.com/\",service=\"s\"} ";
    eventually(Some(1.0), async || aborts(&rig, "slow_response")).await;
    eventually(Some(0.0), async || rig.metric(in_flight)).await;
    // One that reads, if slowly, gets more than fits into any buffer.
    let mut client = rig.client().await;
    client.send("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
    let mut space = vec![0; 1 << 20];
    let mut left: usize = 64 << 20;
    while left > 0 {
        let read = within(client.stream.read(&mut space)).await.expect("more comes");
        left = left.saturating_sub(read.max(1));
    }
}

#[tokio::test]
async fn connections_per_client_are_limited() {
    let backend = Backend::named("b").await;
    let limits = Limits { connections_per_client: Some(3), ..Limits::default() };
    let trusted_proxies = vec!["127.0.0.9/32".parse().expect("a network")];
    let settings = Settings { limits, trusted_proxies, proxy_protocol: true, ..settings() };
    let rig = Rig::with(settings, vec![route("example.com", "s")], vec![members("s", &[backend.address])]).await;
    let mut open = Vec::new();
    for _ in 0..3 {
        let mut client = rig.client().await;
        assert_eq!(client.get("example.com", "/").await.text(), "b");
        open.push(client);
    }
    let mut refused = rig.client().await;
    assert!(refused.is_closed().await);
    assert_eq!(aborts(&rig, "crowd"), Some(1.0));
    assert_eq!(from("127.0.0.2", rig.http()).await.get("example.com", "/").await.text(), "b", "others may");
    // A trusted proxy has no limit; each client behind it is counted separately.
    let mut proxied = Vec::new();
    for _ in 0..5 {
        let mut client = from("127.0.0.9", rig.http()).await;
        assert_eq!(client.get("example.com", "/").await.text(), "b");
        proxied.push(client);
    }
    for client in 0..4 {
        let mut connection = from("127.0.0.9", rig.http()).await;
        connection.send("PROXY TCP4 1.1.1.123 20.2.2.2 1000 2000\r\n").await;
        if client == 3 {
            assert!(connection.is_closed().await);
        } else {
            assert_eq!(connection.get("example.com", "/").await.text(), "b");
        }
        proxied.push(connection);
    }
    open.pop();
    let again = async || {
        let mut client = rig.client().await;
        client.send("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
        !client.is_closed().await
    };
    eventually(true, again).await;
}

#[tokio::test]
async fn the_platforms_apis_refuse_keys_in_clear_text_and_too_many_requests() {
    let backend = Backend::named("b").await;
    for (refuses_cleartext_keys, with_key) in [(true, 403), (false, 200)] {
        let limits = Limits { api_requests_per_minute: 2, refuses_cleartext_keys, ..Limits::default() };
        let routes = vec![route("api.example.com", "controller"), route("app.example.com", "s")];
        let services = ["controller", "s"].map(|service| members(service, &[backend.address])).into();
        let rig = Rig::with(Settings { limits, proxy_protocol: true, ..settings() }, routes, services).await;
        let key = "Authorization: Basic OmtleQ==\r\n";
        for (client, host, header, expected) in [
            ("192.0.2.1", "api", key, with_key),
            ("192.0.2.1", "api", "", 200),
            ("192.0.2.1", "api", "", 429),
            ("192.0.2.1", "app", key, 200),
            ("10.0.0.1", "api", key, 200),
        ] {
            let proxy = format!("PROXY TCP4 {client} 192.0.2.9 1000 80\r\n");
            let request = format!("{proxy}GET / HTTP/1.1\r\nHost: {host}.example.com\r\n{header}\r\n");
            assert_eq!(rig.client().await.round_trip(request).await.status, expected, "{client} {host} {header}");
        }
    }
}
