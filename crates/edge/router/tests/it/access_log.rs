//! The access log and metrics of finished requests.

use std::io;
use std::sync::{Arc, OnceLock};

use flynn_router::source::{Instance, Membership};
use flynn_types::router::Route;
use http::Response;
use http_body_util::Full;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tracing_subscriber::fmt::MakeWriter;

use crate::backend::Backend;
use crate::client::Client;
use crate::rig::{ClosedPort, LOOPBACK, Rig, eventually, members, route, tcp_route, within};

/// All lines of this process.
#[derive(Clone, Default)]
struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl io::Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for CapturedLog {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

impl CapturedLog {
    /// Returns the log of this process. Tests find their own lines by host name.
    fn open() -> Self {
        static LOG: OnceLock<CapturedLog> = OnceLock::new();
        let open = || {
            let log = Self::default();
            tracing_subscriber::fmt().with_ansi(false).with_writer(log.clone()).init();
            log
        };
        LOG.get_or_init(open).clone()
    }

    fn lines(&self, with: &[&str]) -> Vec<String> {
        let log = self.0.lock().clone();
        let log = String::from_utf8_lossy(&log);
        log.lines().filter(|line| with.iter().all(|part| line.contains(part))).map(ToOwned::to_owned).collect()
    }

    /// Waits for the single line that contains all of these parts.
    async fn line(&self, with: &[&str]) -> String {
        eventually(1, async || self.lines(with).len()).await;
        self.lines(with).remove(0)
    }
}

/// An instance with the id of a job.
fn job(service: &str, backend: &Backend) -> Membership {
    let instance = Instance { job_id: "host-1".into(), ..Instance::new(backend.address) };
    Membership { instances: vec![instance], ..members(service, &[]) }
}

#[tokio::test]
async fn each_request_is_logged() {
    let log = CapturedLog::open();
    let backend = Backend::responding(|_| {
        let response = Response::builder().status(302).header("location", "/there");
        response.body(Full::from("moved")).expect("a response")
    })
    .await;
    let rig = Rig::start(vec![route("line.org", "s")], vec![job("s", &backend)]).await;
    let mut client = rig.client().await;
    let id = "12345678901234567890";
    for path in ["/first", "/second"] {
        client
            .round_trip(format!(
                "POST {path}?secret HTTP/1.1\r\nHost: line.org\r\nX-Request-Id: {id}\r\nContent-Length: 3\r\n\r\nabc"
            ))
            .await;
    }
    let first = log.line(&["request complete", "/first"]).await;
    let address = client.stream.local_addr().expect("connected");
    for part in [
        "service=\"s\"",
        &format!("request_id=\"{id}\""),
        &format!("client_addr={address}"),
        "host=\"line.org\"",
        "path=\"/first\"",
        "method=POST",
        "location=\"/there\"",
        "connect=",
        "status=302",
        "job.id=\"host-1\"",
        &format!("addr=\"{}\"", backend.address),
        "conn_reused=false",
        "read_res_first_byte=",
        "received_bytes=3",
        "sent_bytes=5",
        "duration=",
    ] {
        assert!(first.contains(part), "{part} is not in {first}");
    }
    assert!(!first.contains("secret"), "queries may be");
    let second = log.line(&["request complete", "/second"]).await;
    assert!(second.contains("conn_reused=true") && !second.contains("connect="), "{second}");
}

#[tokio::test]
async fn an_aborted_upload_is_logged_as_499() {
    let log = CapturedLog::open();
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.rest().await;
    })
    .await;
    let rig = Rig::start(vec![route("broken.org", "s")], vec![job("s", &backend)]).await;
    let mut client = rig.client().await;
    client.send("POST / HTTP/1.1\r\nHost: broken.org\r\nContent-Length: 100\r\n\r\npart").await;
    eventually(1, async || backend.connections()).await;
    drop(client);
    let line = log.line(&["request complete", "broken.org"]).await;
    assert!(line.contains("status=499") && line.contains("job.id=\"host-1\""), "{line}");
}

#[tokio::test]
async fn tunnels_and_tcp_connections_are_logged_when_they_close() {
    let log = CapturedLog::open();
    let backend = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n").await;
        backend.send(b"hello".as_slice()).await;
        backend.rest().await;
    })
    .await;
    let talker = Backend::scripted(async |mut backend| {
        backend.send("greeting").await;
        backend.rest().await;
    })
    .await;
    let port = tokio::net::TcpListener::bind((LOOPBACK, 0)).await.expect("a port").local_addr().expect("bound").port();
    let routes = vec![route("tunnel.org", "s"), tcp_route(port, "t")];
    let rig = Rig::start(routes, vec![job("s", &backend), job("t", &talker)]).await;
    let mut client = rig.client().await;
    client.send("GET /ws HTTP/1.1\r\nHost: tunnel.org\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n").await;
    assert_eq!(client.head().await.status, 101);
    client.send("abc").await;
    assert_eq!(client.bytes(5).await, b"hello");
    let open = "flynn_router_requests_in_flight{route=\"tunnel.org/\",service=\"s\"} ";
    assert_eq!(rig.metric(open), Some(1.0));
    assert!(log.lines(&["tunnel.org"]).is_empty(), "it is open");
    drop(client);
    let line = log.line(&["request complete", "tunnel.org"]).await;
    for part in ["status=101", "received_bytes=3", "sent_bytes=5"] {
        assert!(line.contains(part), "{part} is not in {line}");
    }
    eventually(Some(0.0), async || rig.metric(open)).await;

    let mut client = Client::connect((LOOPBACK, port).into()).await;
    assert_eq!(client.bytes(8).await, b"greeting");
    client.send("ab").await;
    within(client.stream.shutdown()).await.expect("half of it closes");
    client.rest().await;
    let line = log.line(&["connection complete", &format!("tcp-{port}")]).await;
    for part in ["service=\"t\"", "job.id=\"host-1\"", "received_bytes=2", "sent_bytes=8", "proxy=\"tcp\""] {
        assert!(line.contains(part), "{part} is not in {line}");
    }
    let labels = format!("{{route=\"tcp-{port}\",service=\"t\"}} ");
    let total = |name: &str| rig.metric(&format!("flynn_router_{name}_total{labels}"));
    let totals = ["route_tcp_connections", "request_bytes", "response_bytes"].map(total);
    assert_eq!(totals, [Some(1.0), Some(2.0), Some(8.0)]);
}

#[tokio::test]
async fn failures_name_the_backend_and_the_attempt() {
    let log = CapturedLog::open();
    let refusing = ClosedPort::new();
    let closing = Backend::scripted(async |_| ()).await;
    let rig = Rig::start(vec![route("fail.org", "failing")], vec![members("failing", &[refusing.address()])]).await;
    rig.get("fail.org").await;
    let line = log.line(&["retriable dial error", &refusing.address().to_string()]).await;
    assert!(line.contains("attempt=0") && line.contains("service=\"failing\""), "{line}");
    rig.members(job("failing", &closing)).await;
    rig.client().await.round_trip("POST / HTTP/1.1\r\nHost: fail.org\r\nContent-Length: 1\r\n\r\nx").await;
    let line = log.line(&["unretriable request error", &closing.address.to_string()]).await;
    for part in ["job.id=\"host-1\"", "status=503", "attempt=0", "err="] {
        assert!(line.contains(part), "{part} is not in {line}");
    }
}

#[tokio::test]
async fn the_routers_own_responses_are_logged() {
    let log = CapturedLog::open();
    let away = Route { maintenance: true, ..route("away.org", "s") };
    let rig = Rig::start(vec![away], vec![]).await;
    rig.get_path("nowhere.org", "/x").await;
    let line = log.line(&["request complete", "nowhere.org"]).await;
    assert!(line.contains("status=404") && line.contains("path=\"/x\""), "{line}");
    rig.get("away.org").await;
    let line = log.line(&["request complete", "away.org"]).await;
    assert!(line.contains("status=503") && line.contains("service=\"s\""), "{line}");
    let count = "flynn_router_requests_total{route=\"away.org/\",service=\"s\",class=\"5xx\"} ";
    assert_eq!(rig.metric(count), Some(1.0));
}
