//! Clients that close their sending side after the request, as `printf … | nc` does.

use std::time::Duration;

use flynn_router::{Limits, Settings};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

use crate::backend::Backend;
use crate::client::Client;
use crate::rig::{Rig, eventually, members, route, settings, within};
use crate::tls::{Authority, with_certificate};

/// Longer than the router needs to see the client's EOF.
const SLOW_RESPONSE_DELAY: Duration = Duration::from_millis(300);

/// Responds slowly with the request's body, or `-` if it has none.
async fn slow_echo() -> Backend {
    Backend::scripted(async |mut backend| {
        loop {
            let head = backend.head_of_request().await.to_ascii_lowercase();
            let body = match head.split_once("content-length: ") {
                _ if head.is_empty() => return,
                Some((_, rest)) => {
                    let length = rest.split("\r\n").next().and_then(|length| length.parse().ok()).expect("a length");
                    backend.bytes(length).await
                }
                None if head.contains("chunked") => {
                    let size = backend.line().await.expect("a chunk");
                    let body = backend.bytes(usize::from_str_radix(&size, 16).expect("its size")).await;
                    backend.bytes(b"\r\n0\r\n\r\n".len()).await;
                    body
                }
                None => b"-".to_vec(),
            };
            tokio::time::sleep(SLOW_RESPONSE_DELAY).await;
            backend.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len())).await;
            backend.send(body).await;
        }
    })
    .await
}

/// Sends everything, half-closes immediately, and reads until EOF.
async fn round_trip<S: AsyncRead + AsyncWrite + Unpin>(mut client: Client<S>, request: &str) -> String {
    client.send(request).await;
    within(client.stream.shutdown()).await.expect("half of the connection closes");
    String::from_utf8_lossy(&client.rest().await).into_owned()
}

#[tokio::test]
async fn a_half_closed_client_gets_its_response() {
    let backend = slow_echo().await;
    let pair = Authority::new();
    let certificate = pair.issue(&["example.com"]);
    let settings = Settings { proxy_protocol: true, ..settings() };
    let routes = vec![with_certificate(route("example.com", "s"), &certificate)];
    let rig = Rig::with(settings, routes, vec![members("s", &[backend.address])]).await;
    let host = "Host: example.com\r\n";
    for (name, request, bodies) in [
        ("HTTP/1.0", format!("GET / HTTP/1.0\r\n{host}\r\n"), vec!["-"]),
        ("an empty line too many", format!("GET / HTTP/1.0\r\n{host}\r\n\n"), vec!["-"]),
        ("a last request", format!("GET / HTTP/1.1\r\n{host}Connection: close\r\n\r\n"), vec!["-"]),
        ("one that others could follow", format!("GET / HTTP/1.1\r\n{host}\r\n"), vec!["-"]),
        ("an upload", format!("POST / HTTP/1.1\r\n{host}Content-Length: 5\r\n\r\nhello"), vec!["hello"]),
        (
            "chunks",
            format!("POST / HTTP/1.1\r\n{host}Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n"),
            vec!["hi"],
        ),
        ("several requests", format!("GET / HTTP/1.1\r\n{host}\r\n").repeat(3), vec!["-", "-", "-"]),
    ] {
        let behind_proxy = format!("PROXY TCP4 1.1.1.123 20.2.2.2 1000 2000\r\n{request}");
        let tls = pair.https(rig.https(), "example.com").await.expect("a handshake");
        let (plain, proxied, tls) = tokio::join!(
            round_trip(rig.client().await, &request),
            round_trip(rig.client().await, &behind_proxy),
            round_trip(tls, &request)
        );
        for (way, response) in [("plain", plain), ("PROXY", proxied), ("TLS", tls)] {
            let got: Vec<_> =
                response.split("HTTP/1.").skip(1).map(|response| response.split("\r\n\r\n").nth(1)).collect();
            let expected: Vec<_> = bodies.iter().map(|body| Some(*body)).collect();
            assert_eq!(got, expected, "{name}, {way}: {response:?}");
        }
    }
}

#[tokio::test]
async fn an_upgrade_forwards_an_earlier_half_close() {
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        tokio::time::sleep(SLOW_RESPONSE_DELAY).await;
        backend.send("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n").await;
        let payload = backend.rest().await;
        backend.send(payload.to_ascii_uppercase()).await;
    })
    .await;
    let rig = Rig::start(vec![route("example.com", "s")], vec![members("s", &[backend.address])]).await;
    for payload in ["", "hello"] {
        let upgrade = "GET / HTTP/1.1\r\nHost: example.com\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n";
        let response = round_trip(rig.client().await, &format!("{upgrade}{payload}")).await;
        assert!(response.starts_with("HTTP/1.1 101 ") && response.ends_with(&payload.to_uppercase()), "{response:?}");
    }
}

#[tokio::test]
async fn a_client_that_is_gone_frees_its_backend() {
    let (left, mut leaves) = tokio::sync::mpsc::channel(1);
    let backend = Backend::scripted(move |mut backend| {
        let left = left.clone();
        async move {
            // The router also connects to check that the backend's host is reachable.
            if !backend.head_of_request().await.starts_with("GET ") {
                return;
            }
            assert!(backend.is_closed().await);
            left.send(()).await.expect("the test waits");
        }
    })
    .await;
    let limits = Limits { half_closed: Duration::from_millis(500), ..Limits::default() };
    let services = vec![members("s", &[backend.address])];
    let rig = Rig::with(Settings { limits, ..settings() }, vec![route("example.com", "s")], services).await;
    for (request, is_last) in [("GET / HTTP/1.1", false), ("GET / HTTP/1.0", true)] {
        let before = backend.connections();
        let mut client = rig.client().await;
        client.send(format!("{request}\r\nHost: example.com\r\n\r\n")).await;
        within(client.stream.shutdown()).await.expect("half of the connection closes");
        eventually(before + 1, async || backend.connections()).await;
        if is_last {
            // The router keeps waiting until the client's kernel resets the connection.
            assert!(tokio::time::timeout(Duration::from_secs(2), leaves.recv()).await.is_err(), "it may be there");
            socket2::SockRef::from(&client.stream).set_linger(Some(Duration::ZERO)).expect("a setting");
        }
        drop(client);
        within(leaves.recv()).await.expect("the backend notices");
    }
}
