//! The status service on a real discoverd, with fake components.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use flynn_discoverd::{Config as DiscoverdConfig, Discoverd};
use flynn_discoverd_client::{Client, Registration};
use flynn_status::{COMPONENTS, Component, Config, ProbeTarget, serve};
use flynn_types::discoverd::Instance;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

struct Cluster {
    client: Client,
    _discoverd: Discoverd,
    _dir: tempfile::TempDir,
}

impl Cluster {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let config = DiscoverdConfig {
            register: false,
            ..DiscoverdConfig::new("h1", address, dir.path().join("raft.redb"), Vec::new())
        };
        let discoverd = Discoverd::start(config, vec![listener]).await.unwrap();
        let client = Client::from_list(&format!("http://{address}")).unwrap();
        Self {
            client: client.with_retry_timeout(flynn_test_support::timeout::seconds(30)),
            _discoverd: discoverd,
            _dir: dir,
        }
    }

    /// Starts a component that sends this response to every request, or hangs.
    async fn component(&self, service: &str, response: Option<String>) -> Peer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let meta = BTreeMap::from([("AUTH_KEY".to_owned(), "k".to_owned())]);
        let registration = self.client.register(service, Instance::new("http", &address.to_string(), meta));
        assert!(registration.wait(flynn_test_support::timeout::seconds(30)).await);
        let (heads, requests) = tokio::sync::mpsc::channel(100);
        let serving = tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = [0; 4096];
                let length = stream.read(&mut head).await.unwrap_or(0);
                heads.send(String::from_utf8_lossy(&head[..length]).into_owned()).await.unwrap();
                if let Some(response) = &response {
                    let _ = stream.write_all(response.as_bytes()).await;
                } else {
                    open.push(stream);
                }
            }
        });
        Peer { registration, requests, _serving: AbortOnDropHandle::new(serving) }
    }

    async fn status(&self, change: impl FnOnce(&mut Config)) -> Service {
        let mut config = Config::new(self.client.clone(), None);
        (config.components, config.cache_ttl, config.version) = (PARTS, Duration::ZERO, "v1".to_owned());
        change(&mut config);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let shutdown = CancellationToken::new();
        let serving = AbortOnDropHandle::new(tokio::spawn(serve(config, listener, shutdown.clone())));
        Service { address, _serving: serving, _shutdown: shutdown.drop_guard() }
    }
}

const PART: Component =
    Component { name: "web", service: "web", target: ProbeTarget::Any, port: None, optional: false };
const PARTS: &[Component] = &[
    PART,
    Component { name: "leads", service: "leads", target: ProbeTarget::Leader, ..PART },
    Component { name: "extra", service: "extra-api", optional: true, ..PART },
];

struct Peer {
    registration: Registration,
    /// The headers of the received requests.
    requests: tokio::sync::mpsc::Receiver<String>,
    _serving: AbortOnDropHandle<()>,
}

struct Service {
    address: SocketAddr,
    _serving: AbortOnDropHandle<std::io::Result<()>>,
    _shutdown: DropGuard,
}

impl Service {
    async fn get(&self, head: &str) -> (u16, String, Value) {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(format!("{head}connection: close\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
        let mut response = String::new();
        let reading = stream.read_to_string(&mut response);
        tokio::time::timeout(flynn_test_support::timeout::seconds(30), reading)
            .await
            .expect("an answer in time")
            .unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let code = head.split(' ').nth(1).unwrap().parse().unwrap();
        (code, head.to_ascii_lowercase(), serde_json::from_str(body).unwrap_or(Value::Null))
    }
}

fn response(code: u16, body: &str) -> Option<String> {
    Some(format!("HTTP/1.1 {code} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len()))
}

fn healthy() -> Option<String> {
    response(200, r#"{"data":{"status":"healthy","version":"v9"}}"#)
}

#[tokio::test]
async fn a_required_component_that_is_down_is_named_and_an_optional_one_does_not_count() {
    let cluster = Cluster::start().await;
    let service = cluster.status(|_| {}).await;
    let (code, _, body) = service.get("GET / HTTP/1.1\r\n").await;
    let nothing = json!({"status": "unhealthy"});
    assert_eq!((code, &body["data"]["detail"]["web"]), (500, &nothing));

    let mut web = cluster.component("web", healthy()).await;
    let leads = cluster.component("leads", healthy()).await;
    let _second = cluster.component("leads", response(500, "broken")).await;
    let (code, _, body) = service.get("GET /any/path HTTP/1.1\r\n").await;
    let passing = json!({"status": "healthy", "version": "v9"});
    let detail = json!({"web": passing, "leads": passing, "extra": nothing});
    assert_eq!((code, body), (200, json!({"data": {"status": "healthy", "version": "v1", "detail": detail}})));
    // Probes carry the key that a component registered.
    let head = web.requests.recv().await.unwrap().to_ascii_lowercase();
    assert!(
        head.starts_with("get /.well-known/status http/1.1") && head.contains("authorization: basic oms="),
        "{head}"
    );

    // The leader counts, not another instance.
    leads.registration.deregister().await;
    let (code, _, body) = service.get("GET / HTTP/1.1\r\n").await;
    assert_eq!((code, &body["data"]["detail"]["leads"]), (500, &nothing));
    assert_eq!(body["data"]["detail"]["web"], passing);
}

#[tokio::test]
async fn hung_or_malformed_components_are_unhealthy_and_do_not_block() {
    let cluster = Cluster::start().await;
    let _web = cluster.component("web", None).await;
    let _extra = cluster.component("extra-api", response(200, "well, well")).await;
    let _leads = cluster.component("leads", Some("nonsense\r\n\r\n".to_owned())).await;
    let service = cluster.status(|_| {}).await;
    let (code, _, body) = service.get("GET / HTTP/1.1\r\n").await;
    let detail = &body["data"]["detail"];
    assert_eq!(
        (code, &detail["web"], &detail["leads"]),
        (500, &json!({"status": "unhealthy"}), &json!({"status": "unhealthy"}))
    );
    // Without a JSON body, only the HTTP status counts.
    assert_eq!(detail["extra"], json!({"status": "healthy"}));
}

#[tokio::test]
async fn one_healthy_instance_is_enough_and_the_status_is_cached() {
    let cluster = Cluster::start().await;
    let mut failing =
        cluster.component("web", response(500, r#"{"data":{"status":"unhealthy","version":"v9"}}"#)).await;
    let _passing = cluster.component("web", healthy()).await;
    let _leads = cluster.component("leads", healthy()).await;
    let service = cluster.status(|config| config.cache_ttl = Duration::from_secs(3600)).await;
    for _ in 0..20 {
        let (code, _, body) = service.get("GET / HTTP/1.1\r\n").await;
        assert_eq!((code, &body["data"]["status"]), (200, &json!("healthy")));
    }
    failing.requests.close();
    let mut requests = 0;
    while failing.requests.recv().await.is_some() {
        requests += 1;
    }
    assert!(requests <= 1, "{requests}");
}

#[tokio::test]
async fn public_addresses_need_the_key_and_cors_is_allowed() {
    let cluster = Cluster::start().await;
    let service = cluster.status(|config| config.key = Some("secret".into())).await;
    let (code, head, _) = service.get("GET / HTTP/1.1\r\nx-forwarded-for: 8.8.8.8\r\n").await;
    assert!(code == 401 && head.contains("access-control-allow-origin: *"), "{head}");
    let (code, ..) = service.get("GET /?key=secret HTTP/1.1\r\nx-forwarded-for: 8.8.8.8\r\n").await;
    assert_eq!(code, 500);
    let (code, ..) = service.get("GET / HTTP/1.1\r\n").await;
    assert_eq!(code, 500, "a private address");
    let (code, head, _) = service.get("OPTIONS / HTTP/1.1\r\norigin: http://dashboard\r\n").await;
    assert!(code == 200 && head.contains("access-control-allow-headers: authorization"), "{head}");
    let (code, ..) = service.get("POST / HTTP/1.1\r\ncontent-length: 0\r\n").await;
    assert_eq!(code, 405);
}

#[test]
fn the_core_components_are_required() {
    let names: Vec<_> =
        COMPONENTS.iter().filter(|component| !component.optional).map(|component| component.name).collect();
    assert_eq!(
        names,
        [
            "blobstore",
            "controller",
            "controller-scheduler",
            "controller-worker",
            "discoverd",
            "flannel",
            "gitreceive",
            "logaggregator",
            "postgres",
            "router"
        ]
    );
}
