//! Registration with discoverd and health checks, in containers that share the host's network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flynn_container::ContainerSpec;
use flynn_types::discoverd::{Instance, instance_id};
use flynn_types::host::{HealthCheck, Port, Service};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use crate::support::{Job, Sandbox, eventually};

#[derive(Clone, Debug, PartialEq, Eq)]
struct Request {
    method: String,
    path: String,
    host: String,
    body: String,
}

type Handler = Arc<dyn Fn(&Request) -> (u16, String) + Send + Sync>;

/// A small HTTP server on a port of its own, until it is dropped.
struct Server {
    port: u16,
    requests: Arc<Mutex<Vec<(Instant, Request)>>>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Server {
    async fn start(handler: impl Fn(&Request) -> (u16, String) + Send + Sync + 'static) -> Self {
        Self::serve(TcpListener::bind("127.0.0.1:0").await.unwrap(), None, Arc::new(handler))
    }

    fn serve(listener: TcpListener, tls: Option<tokio_rustls::TlsAcceptor>, handler: Handler) -> Self {
        let port = listener.local_addr().unwrap().port();
        let requests: Arc<Mutex<Vec<_>>> = Arc::default();
        let log = Arc::clone(&requests);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let log = Arc::clone(&log);
                let handler = Arc::clone(&handler);
                let tls = tls.clone();
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => match tls.accept(stream).await {
                            Ok(stream) => exchange(stream, &log, &handler).await,
                            Err(_) => None,
                        },
                        None => exchange(stream, &log, &handler).await,
                    }
                });
            }
        });
        Self { port, requests, task }
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn requests(&self) -> Vec<Request> {
        self.requests.lock().iter().map(|(_, request)| request.clone()).collect()
    }

    fn count(&self, method: &str) -> usize {
        self.requests().iter().filter(|request| request.method == method).count()
    }

    async fn wait_until(&self, what: &str, condition: impl Fn(&[Request]) -> bool) {
        eventually(what, || {
            let requests = self.requests();
            if condition(&requests) { Ok(()) } else { Err(requests) }
        })
        .await;
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    log: &Mutex<Vec<(Instant, Request)>>,
    handler: &Handler,
) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).await.ok()?;
    let mut words = line.split_whitespace().map(str::to_owned);
    let method = words.next()?;
    let path = words.next()?;
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.ok()?;
        let Some((name, value)) = line.trim().split_once(':') else { break };
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    let len = headers.get("content-length").and_then(|len| len.parse().ok()).unwrap_or(0);
    let mut body = vec![0; len];
    stream.read_exact(&mut body).await.ok()?;
    let host = headers.remove("host").unwrap_or_default();
    let request = Request { method, path, host, body: String::from_utf8(body).unwrap() };
    log.lock().push((Instant::now(), request.clone()));
    let (status, text) = handler(&request);
    let location = if status == 307 { format!("location: {text}\r\n") } else { String::new() };
    let head = format!("HTTP/1.1 {status} X\r\n{location}content-length: {}\r\nconnection: close\r\n\r\n", text.len());
    stream.write_all(format!("{head}{text}").as_bytes()).await.ok()?;
    stream.shutdown().await.ok()
}

async fn discoverd() -> Server {
    Server::start(|_| (200, String::new())).await
}

fn with_service(
    mut spec: ContainerSpec,
    port: u16,
    discoverd: &[&Server],
    check: Option<HealthCheck>,
) -> ContainerSpec {
    let service = Service { name: "web".into(), create: true, check };
    spec.init.ports = vec![Port { port, proto: "tcp".into(), service: Some(service) }];
    spec.init.discoverd = discoverd.iter().map(|server| server.url()).collect();
    spec.init.external_ip = "127.0.0.1".into();
    spec.init.env.insert("FLYNN_APP_NAME".into(), "shop".into());
    spec.init.env.insert("SECRET".into(), "x".into());
    spec
}

fn check(kind: &str) -> HealthCheck {
    HealthCheck { kind: kind.into(), interval: Some(Duration::from_millis(50)), ..HealthCheck::default() }
}

const IDLE: &str = "trap 'echo got SIGTERM; exit 0' TERM; echo ready; while :; do sleep 1 & wait $!; done";

fn registration(port: u16) -> String {
    format!("/services/web/instances/{}", instance_id("tcp", &format!("127.0.0.1:{port}")))
}

async fn kill_and_wait(job: Job) {
    job.container.kill().await.unwrap();
    job.wait_for_exit().await;
}

#[tokio::test]
async fn a_service_is_registered_kept_alive_and_deregistered_on_request() {
    let sandbox = Sandbox::new();
    let discoverd = discoverd().await;
    let job = sandbox.run(with_service(sandbox.shell(IDLE), 4711, &[&discoverd], None)).await;
    job.wait_for_output("ready").await;
    discoverd
        .wait_until("a heartbeat", |requests| {
            requests.iter().filter(|request| request.path == registration(4711)).count() >= 2
        })
        .await;
    let requests = discoverd.requests();
    assert_eq!((requests[0].method.as_str(), requests[0].path.as_str()), ("PUT", "/services/web"));
    assert_eq!(requests[0].body, r#"{"leader_type":"oldest"}"#);
    let instance: Instance = serde_json::from_str(&requests[1].body).unwrap();
    let meta = BTreeMap::from([("FLYNN_APP_NAME".to_owned(), "shop".to_owned())]);
    assert_eq!(instance, Instance::new("tcp", "127.0.0.1:4711", meta));
    let at = |index: usize| discoverd.requests.lock()[index].0;
    assert!(at(2) - at(1) > Duration::from_millis(2900), "{:?}", at(2) - at(1));

    // The job keeps running without its service, and a stop has nothing left to deregister.
    job.container.deregister().await.unwrap();
    assert_eq!(
        discoverd.requests().last().map(|request| (request.method.clone(), request.path.clone())),
        Some(("DELETE".into(), registration(4711)))
    );
    let before = discoverd.requests().len();
    job.container.stop().await.unwrap();
    let result = job.wait_for_exit().await;
    assert_eq!((result.status(), result.stdout.as_str()), (0, "ready\ngot SIGTERM\n"));
    assert_eq!(discoverd.requests().len(), before, "it did not come back");
}

#[tokio::test]
async fn a_stop_deregisters_the_service_first() {
    let sandbox = Sandbox::new();
    let directory = sandbox.path().to_owned();
    // Whether the job had received SIGTERM when its service was deregistered.
    let signalled = Arc::new(Mutex::new(None));
    let shared = Arc::clone(&signalled);
    let discoverd = Server::start(move |request| {
        if request.method == "DELETE" {
            let stdout =
                std::fs::read_dir(&directory).unwrap().flatten().map(|entry| crate::support::output(&entry.path(), 1));
            *shared.lock() = Some(stdout.collect::<String>().contains("got SIGTERM"));
        }
        (200, String::new())
    })
    .await;
    let job = sandbox.run(with_service(sandbox.shell(IDLE), 4711, &[&discoverd], None)).await;
    job.wait_for_output("ready").await;
    discoverd.wait_until("the registration", |requests| requests.len() >= 2).await;
    job.container.stop().await.unwrap();
    assert_eq!(job.wait_for_exit().await.status(), 0);
    assert_eq!(*signalled.lock(), Some(false));
}

#[tokio::test]
async fn a_job_that_exits_is_deregistered() {
    let sandbox = Sandbox::new();
    let discoverd = discoverd().await;
    let mut spec = with_service(sandbox.shell("read line; exit 3"), 4711, &[&discoverd], None);
    spec.init.open_stdin = true;
    let job = sandbox.create(spec).await;
    let stdin = job.container.take_stdin().await.unwrap();
    job.container.resume().await.unwrap();
    discoverd.wait_until("the registration", |requests| requests.len() >= 2).await;
    drop(stdin);
    assert_eq!(job.wait_for_exit().await.status(), 3);
    assert_eq!(discoverd.count("DELETE"), 1);
}

#[tokio::test]
async fn registration_skips_unreachable_servers_and_follows_redirects() {
    let sandbox = Sandbox::new();
    let leader = discoverd().await;
    let url = leader.url();
    let follower = Server::start(move |request| (307, format!("{url}{}", request.path))).await;
    let mut spec = with_service(sandbox.shell(IDLE), 4711, &[&follower], None);
    spec.init.discoverd.insert(0, format!("http://127.0.0.1:{}", flynn_test_support::port::reserve()));
    let job = sandbox.run(spec).await;
    leader
        .wait_until("the registration", |requests| requests.iter().any(|request| request.path == registration(4711)))
        .await;
    assert!(leader.requests().iter().all(|request| request.method == "PUT" && !request.body.is_empty()));
    kill_and_wait(job).await;
    assert_eq!(leader.count("DELETE"), 1);
}

#[tokio::test]
async fn a_job_runs_and_stops_without_discoverd() {
    let sandbox = Sandbox::new();
    let mut spec = with_service(sandbox.shell(IDLE), 4711, &[], None);
    spec.init.discoverd = vec![format!("http://127.0.0.1:{}", flynn_test_support::port::reserve())];
    let job = sandbox.run(spec).await;
    job.wait_for_output("ready").await;
    job.container.stop().await.unwrap();
    assert_eq!(job.wait_for_exit().await.stdout, "ready\ngot SIGTERM\n");
}

#[tokio::test]
async fn a_checked_port_is_registered_only_while_it_is_open() {
    let sandbox = Sandbox::new();
    let discoverd = discoverd().await;
    let port = flynn_test_support::port::reserve();
    let job = sandbox.run(with_service(sandbox.shell(IDLE), port, &[&discoverd], Some(check("tcp")))).await;
    job.wait_for_output("ready").await;
    assert_eq!(discoverd.requests(), []);
    let app = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    discoverd
        .wait_until("the registration", |requests| requests.iter().any(|request| request.path == registration(port)))
        .await;
    drop(app);
    discoverd
        .wait_until("the withdrawal", |requests| requests.last().is_some_and(|request| request.method == "DELETE"))
        .await;
    let _app = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    discoverd.wait_until("the return", |requests| requests.last().is_some_and(|request| request.method == "PUT")).await;
    kill_and_wait(job).await;
    assert_eq!(discoverd.count("DELETE"), 2);
}

#[tokio::test]
async fn an_http_check_looks_at_status_host_and_content() {
    let sandbox = Sandbox::new();
    let discoverd = discoverd().await;
    let status = Arc::new(Mutex::new((503, "all well".to_owned())));
    let response = Arc::clone(&status);
    let app = Server::start(move |_| response.lock().clone()).await;
    let http_check = HealthCheck {
        path: "/health?x=1".into(),
        host: "shop.test".into(),
        body_match: "well".into(),
        ..check("http")
    };
    let job = sandbox.run(with_service(sandbox.shell(IDLE), app.port, &[&discoverd], Some(http_check))).await;
    app.wait_until("some checks", |requests| requests.len() > 3).await;
    let padding = "x".repeat(5120);
    *status.lock() = (200, format!("{padding}well"));
    let so_far = app.requests().len();
    app.wait_until("some checks", |requests| requests.len() > so_far + 3).await;
    assert_eq!(discoverd.requests(), [], "neither the status nor content beyond the limit counts");
    *status.lock() = (200, "all well".to_owned());
    discoverd.wait_until("the registration", |requests| !requests.is_empty()).await;
    let first = app.requests()[0].clone();
    assert_eq!((first.method.as_str(), first.path.as_str(), first.host.as_str()), ("GET", "/health?x=1", "shop.test"));
    kill_and_wait(job).await;
}

#[tokio::test]
async fn an_https_check_accepts_any_certificate() {
    let sandbox = Sandbox::new();
    let discoverd = discoverd().await;
    let certified = rcgen::generate_simple_self_signed(vec!["shop.test".into()]).unwrap();
    let key = tokio_rustls::rustls::pki_types::PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
    let tls = tokio_rustls::rustls::ServerConfig::builder_with_provider(Arc::new(
        tokio_rustls::rustls::crypto::aws_lc_rs::default_provider(),
    ))
    .with_safe_default_protocol_versions()
    .unwrap()
    .with_no_client_auth()
    .with_single_cert(vec![certified.cert.der().clone()], key)
    .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let app = Server::serve(listener, Some(Arc::new(tls).into()), Arc::new(|_| (200, String::new())));
    let job = sandbox.run(with_service(sandbox.shell(IDLE), app.port, &[&discoverd], Some(check("https")))).await;
    discoverd.wait_until("the registration", |requests| !requests.is_empty()).await;
    kill_and_wait(job).await;
}

#[tokio::test]
async fn a_job_that_does_not_come_up_in_time_is_killed() {
    let sandbox = Sandbox::new();
    let discoverd = discoverd().await;
    let check = HealthCheck { kill_down: true, start_timeout: Some(Duration::from_millis(300)), ..check("tcp") };
    let job = sandbox
        .run(with_service(sandbox.shell(IDLE), flynn_test_support::port::reserve(), &[&discoverd], Some(check)))
        .await;
    let result = job.wait_for_exit().await;
    assert_eq!(result.status(), 137, "that is no requested stop");
    assert!(result.init_log.contains("health check"), "{}", result.init_log);
    assert_eq!(discoverd.requests(), []);
}
