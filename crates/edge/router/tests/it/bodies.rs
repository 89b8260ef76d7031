//! Bodies, targets, streaming, and the connections they come on.

use std::time::Duration;

use flynn_router::{Limits, Settings};
use flynn_types::router::Route;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::backend::Backend;
use crate::rig::{Rig, eventually, members, resident_bytes, route, settings, within};

async fn rig_of(backend: &Backend) -> Rig {
    Rig::start(vec![route("example.com", "s")], vec![members("s", &[backend.address])]).await
}

#[tokio::test]
async fn an_empty_body_stays_empty() {
    let backend = Backend::named("").await;
    assert_eq!(rig_of(&backend).await.get("example.com").await, "200 ");
}

#[tokio::test]
async fn targets_arrive_byte_by_byte() {
    let backend = Backend::named("b").await;
    let rig = rig_of(&backend).await;
    let image = "/O08=/200x300/filters:no_upscale()/http://i.imgur.com/x.jpg?foo=bar";
    for target in [
        image,
        &format!("http://example.com{image}"),
        "/?first=this+is+a+field&second=was+it+clear+%28already%29%3F",
        "//foo/bar",
        "/a/../b/./c%2fd;x=y?z={}|",
    ] {
        assert_eq!(rig.get_path("example.com", target).await, "200 b", "{target}");
        assert_eq!(backend.last().target, target);
    }
}

#[tokio::test]
async fn response_data_is_forwarded_immediately() {
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n").await;
        assert_eq!(backend.stream.read_u8().await.ok(), None, "the test ends by closing");
    })
    .await;
    let rig = rig_of(&backend).await;
    let mut client = rig.client().await;
    client.send("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
    assert_eq!(client.head().await.status, 200);

    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n").await;
        assert_eq!(backend.stream.read_u8().await.ok(), None, "the test ends by closing");
    })
    .await;
    rig.members(members("s", &[backend.address])).await;
    let mut client = rig.client().await;
    client.send("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
    client.head().await;
    assert_eq!(client.bytes(4).await, b"1\r\nx");
}

#[tokio::test]
async fn a_client_that_leaves_ends_the_backends_request() {
    let (left, mut leaves) = tokio::sync::mpsc::channel(2);
    let backend = Backend::scripted(move |mut backend| {
        let left = left.clone();
        async move {
            let head = backend.head_of_request().await;
            if head.contains("GET /streaming") {
                backend.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n").await;
            }
            assert!(backend.is_closed().await);
            left.send(()).await.expect("the test waits");
        }
    })
    .await;
    let limits = Limits { half_closed: Duration::from_millis(100), ..Limits::default() };
    let services = vec![members("s", &[backend.address])];
    let rig = Rig::with(Settings { limits, ..settings() }, vec![route("example.com", "s")], services).await;
    for path in ["/streaming", "/silent"] {
        let mut client = rig.client().await;
        client.send(format!("GET {path} HTTP/1.1\r\nHost: example.com\r\n\r\n")).await;
        if path == "/streaming" {
            client.head().await;
        } else {
            eventually(2, async || backend.connections()).await;
        }
        drop(client);
        within(leaves.recv()).await.expect("the backend notices");
    }
}

#[tokio::test]
async fn a_connection_that_its_backend_closed_costs_no_request() {
    // Each connection responds once and closes just as the second request arrives.
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nb").await;
        backend.head_of_request().await;
    })
    .await;
    let rig = rig_of(&backend).await;
    let mut client = rig.client().await;
    for _ in 0..20 {
        assert_eq!(client.get("example.com", "/").await.text(), "b");
    }
}

/// A router that treats each idle connection as if a pause had passed since its last response.
async fn rig_after_a_pause(backend: &Backend) -> Rig {
    let limits = Limits { pooled_idle_without_retry: Duration::ZERO, ..Limits::default() };
    let settings = Settings { limits, ..settings() };
    Rig::with(settings, vec![route("example.com", "s")], vec![members("s", &[backend.address])]).await
}

#[tokio::test]
async fn a_post_avoids_a_connection_that_the_app_may_be_about_to_close() {
    let backend = Backend::named("b").await;
    let rig = rig_after_a_pause(&backend).await;
    let mut client = rig.client().await;
    assert_eq!(client.get("example.com", "/").await.text(), "b");

    let response = client.round_trip("POST / HTTP/1.1\r\nHost: example.com\r\nContent-Length: 1\r\n\r\nx").await;

    assert_eq!((response.status, backend.connections()), (200, 2));
}

#[tokio::test]
async fn connections_are_used_again_unless_the_route_says_otherwise() {
    let backend = Backend::named("b").await;
    let rig = rig_of(&backend).await;
    let mut client = rig.client().await;
    let round_trip = async |client: &mut crate::client::Client| {
        assert_eq!(client.get("example.com", "/").await.text(), "b");
        (backend.connections(), backend.last().header("connection").to_owned())
    };
    assert_eq!(round_trip(&mut client).await, (1, String::new()));
    assert_eq!(round_trip(&mut client).await, (1, String::new()));
    rig.set(Route { disable_keep_alives: true, ..route("example.com", "s") }).await;
    assert_eq!(round_trip(&mut client).await, (2, "close".into()));
    assert_eq!(round_trip(&mut client).await, (3, "close".into()));
    rig.set(route("example.com", "s")).await;
    assert_eq!(round_trip(&mut client).await, (3, String::new()), "the first connection is still there");
}

#[tokio::test]
async fn a_length_of_zero_stays_one() {
    let backend = Backend::named("b").await;
    let rig = rig_of(&backend).await;
    for method in ["POST", "PUT", "GET"] {
        let request = format!("{method} / HTTP/1.1\r\nHost: example.com\r\nContent-Length: 0\r\n\r\n");
        assert_eq!(rig.client().await.round_trip(request).await.text(), "b");
        let seen = backend.last();
        assert_eq!((seen.header("content-length"), seen.header("transfer-encoding")), ("0", ""), "{method}");
    }
}

#[tokio::test]
async fn a_response_that_breaks_off_looks_broken() {
    for (framing, part) in [("Transfer-Encoding: chunked", "3\r\nabc\r\n"), ("Content-Length: 100", "abc")] {
        let backend = Backend::scripted(move |mut backend| async move {
            backend.head_of_request().await;
            backend.send(format!("HTTP/1.1 200 OK\r\n{framing}\r\n\r\n{part}")).await;
        })
        .await;
        let response = rig_of(&backend).await.client().await.get("example.com", "/").await;
        assert_eq!((response.status, response.is_complete), (200, false), "{framing}");
        assert_eq!(response.text(), "abc");
    }
}

#[tokio::test]
async fn trailers_pass_both_ways() {
    let backend = Backend::named("b").await;
    let rig = rig_of(&backend).await;
    let request = "POST / HTTP/1.1\r\nHost: example.com\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum\r\n\r\n\
                   3\r\nabc\r\n0\r\nX-Sum: 42\r\n\r\n";
    assert_eq!(rig.client().await.round_trip(request).await.text(), "b");
    let seen = backend.last();
    assert_eq!(seen.body.as_ref(), b"abc");
    assert_eq!(seen.trailers.expect("trailers")["x-sum"], "42");

    let backend = Backend::scripted(async |mut backend| {
        let head = backend.head_of_request().await;
        assert!(head.to_lowercase().contains("te: trailers"), "{head}");
        let fields = "Transfer-Encoding: chunked\r\nTrailer: X-Sum";
        backend.send(format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n3\r\nabc\r\n0\r\nX-Sum: 42\r\n\r\n")).await;
    })
    .await;
    rig.members(members("s", &[backend.address])).await;
    let request = "GET / HTTP/1.1\r\nHost: example.com\r\nTE: trailers\r\nConnection: TE\r\n\r\n";
    let response = rig.client().await.round_trip(request).await;
    assert_eq!((response.text().as_str(), response.is_complete), ("abc", true));
    assert_eq!(response.trailers, [("x-sum".to_owned(), "42".to_owned())]);
}

#[tokio::test]
async fn bodies_pass_in_constant_memory() {
    const SIZE: usize = 1 << 28;
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        let mut left = SIZE - backend.read_already();
        let mut space = vec![0; 1 << 16];
        while left > 0 {
            left -= backend.stream.read(&mut space).await.expect("the upload comes");
        }
        backend.send(format!("HTTP/1.1 200 OK\r\nContent-Length: {SIZE}\r\n\r\n")).await;
        for _ in 0..SIZE / space.len() {
            backend.stream.write_all(&space).await.expect("the download is read");
        }
    })
    .await;
    let rig = rig_of(&backend).await;
    let before = resident_bytes();
    let mut client = rig.client().await;
    client.send(format!("POST / HTTP/1.1\r\nHost: example.com\r\nContent-Length: {SIZE}\r\n\r\n")).await;
    let piece = vec![1; 1 << 16];
    for _ in 0..SIZE / piece.len() {
        client.send(&piece).await;
    }
    assert_eq!(client.head().await.status, 200);
    let mut left = SIZE - client.read_already();
    let mut space = vec![0; 1 << 16];
    while left > 0 {
        let read = within(client.stream.read(&mut space)).await.expect("the download comes");
        assert!(read > 0);
        left -= read;
    }
    let grown = resident_bytes().saturating_sub(before);
    assert!(grown < 32 << 20, "{grown} bytes more than before");
}

#[tokio::test]
async fn old_clients_get_no_chunks() {
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n").await;
        backend.is_closed().await;
    })
    .await;
    let rig = rig_of(&backend).await;
    let mut client = rig.client().await;
    let response = client.round_trip("GET / HTTP/1.0\r\nHost: example.com\r\n\r\n").await;
    assert_eq!((response.text().as_str(), response.header("transfer-encoding")), ("abc", None));
    assert!(client.is_closed().await);
}

#[tokio::test]
async fn a_silent_backend_times_out() {
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.is_closed().await;
    })
    .await;
    let limits = Limits { response_head: Duration::from_millis(200), ..Limits::default() };
    let settings = Settings { limits, ..settings() };
    let services = vec![members("s", &[backend.address])];
    let rig = Rig::with(settings, vec![route("example.com", "s")], services).await;
    assert_eq!(rig.get("example.com").await, "503 Service Unavailable\n");
    assert_eq!(backend.connections(), 1);
}

#[tokio::test]
async fn expect_gets_100_continue_and_reaches_the_backend() {
    let backend = Backend::named("b").await;
    let rig = rig_of(&backend).await;
    let mut client = rig.client().await;
    let head = "POST / HTTP/1.1\r\nHost: example.com\r\nContent-Length: 3\r\nExpect: 100-continue\r\n\r\n";
    client.send(head).await;
    let interim = client.bytes(25).await;
    assert_eq!(String::from_utf8_lossy(&interim), "HTTP/1.1 100 Continue\r\n\r\n");
    assert_eq!(client.round_trip("abc").await.text(), "b");
    let seen = backend.last();
    assert_eq!((seen.body.as_ref(), seen.header("expect")), (&b"abc"[..], "100-continue"));
}

#[tokio::test]
async fn an_aborted_upload_looks_truncated_even_after_the_response_starts() {
    let (report, mut reports) = tokio::sync::mpsc::channel(1);
    let backend = Backend::scripted(move |mut backend| {
        let report = report.clone();
        async move {
            backend.head_of_request().await;
            backend.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n").await;
            report.send(backend.rest().await).await.expect("the test waits");
        }
    })
    .await;
    let rig = rig_of(&backend).await;
    let mut client = rig.client().await;
    client.send("POST / HTTP/1.1\r\nHost: example.com\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n").await;
    assert_eq!(client.head().await.status, 200);
    client.send("3\r\ndef\r\n").await;
    drop(client);
    let report = within(reports.recv()).await.expect("the backend hears");
    assert!(b"3\r\nabc\r\n3\r\ndef\r\n".starts_with(&report[..]), "{:?}", String::from_utf8_lossy(&report));
}

#[tokio::test]
async fn an_early_response_does_not_stop_the_upload() {
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nearly").await;
        let mut left = (1 << 22) - backend.read_already();
        let mut space = vec![0; 1 << 16];
        while left > 0 {
            left -= backend.stream.read(&mut space).await.expect("the upload goes on");
        }
    })
    .await;
    let rig = rig_of(&backend).await;
    let mut client = rig.client().await;
    client.send("POST / HTTP/1.1\r\nHost: example.com\r\nContent-Length: 4194304\r\n\r\n").await;
    assert_eq!(client.response(false).await.text(), "early");
    client.send(vec![b'x'; 1 << 22]).await;
    // The connection stays usable after the body.
    let next = Backend::named("next").await;
    rig.members(members("s", &[next.address])).await;
    assert_eq!(client.get("example.com", "/").await.text(), "next");
}

#[tokio::test]
async fn a_visitor_learns_why_the_app_refuses_an_upload() {
    // The app closes the connection with unread bytes, so the router's next write fails.
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 413 Content Too Large\r\nConnection: close\r\nContent-Length: 7\r\n\r\ntoo big").await;
    })
    .await;
    let rig = rig_of(&backend).await;
    let length = 500_000;
    let upload =
        format!("POST / HTTP/1.1\r\nHost: example.com\r\nContent-Length: {length}\r\n\r\n{}", "x".repeat(length));

    // Whether the router notices the response or the failed write first differs from one upload to the next.
    for _ in 0..200 {
        let response = rig.client().await.round_trip(&upload).await;
        assert_eq!((response.status, response.text().as_str()), (413, "too big"));
    }
}

#[tokio::test]
async fn a_get_with_a_body_of_unknown_length_keeps_it() {
    let backend = Backend::named("b").await;
    let rig = rig_of(&backend).await;
    let request = "GET / HTTP/1.1\r\nHost: example.com\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n";
    assert_eq!(rig.client().await.round_trip(request).await.text(), "b");
    assert_eq!(backend.last().body.as_ref(), b"abc");
}

#[tokio::test]
async fn a_head_response_keeps_its_length() {
    let backend = Backend::named("four").await;
    let rig = rig_of(&backend).await;
    let mut client = rig.client().await;
    let response = client.round_trip("HEAD / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
    assert_eq!(response.header("content-length"), Some("4"));
    assert_eq!(client.get("example.com", "/").await.text(), "four");
}
