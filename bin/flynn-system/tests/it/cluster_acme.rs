//! Automatic certificates of a cluster: two routers that share nothing but the controller, which is a real one on a real
//! database, and a real certificate authority.

use std::fs::File;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use flynn_pebble::{NameServer, Options, Pebble, TSIG_SECRET};
use flynn_test_postgres::Database;
use flynn_test_support::checkout;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::rig::Program;

const DOMAIN: &str = "shop.example.com";

/// Polls with a long timeout: another router orders only once the lease has expired, after 15 s.
fn until<T>(what: &str, check: impl FnMut() -> Option<T>) -> T {
    flynn_test_support::timeout::wait_until(
        what,
        flynn_test_support::timeout::seconds(120),
        Duration::from_millis(20),
        check,
    )
}

struct Cluster {
    database: Database,
    folder: TempDir,
    pebble: Pebble,
    controller_port: u16,
    /// HTTP and HTTPS. The routers have the same ones: the kernel spreads connections between those that live.
    ports: [u16; 2],
}

impl Cluster {
    async fn new() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(change: impl FnOnce(&mut Options)) -> Self {
        let ports = [flynn_test_support::port::reserve(), flynn_test_support::port::reserve()];
        // Bad nonces are disabled, because the test counts the logged requests.
        let mut options = Options { bad_nonces: 0, ..Options::new(ports[0], ports[1]) };
        change(&mut options);
        let pebble = Pebble::start(options);
        let folder = tempfile::tempdir().expect("a folder");
        Self {
            database: Database::empty().await,
            folder,
            pebble,
            controller_port: flynn_test_support::port::reserve(),
            ports,
        }
    }

    fn log(&self) -> File {
        let path = self.folder.path().join("log");
        File::options().create(true).append(true).open(path).expect("the folder is ours")
    }

    /// Starts the controller and waits until it responds.
    fn controller(&self) -> Program {
        let options = self.database.options();
        let mut command = Command::new(checkout::program("flynn-system"));
        command.arg("controller").env_clear().envs([("AUTH_KEY", "key"), ("PGUSER", "flynn")]);
        command.env("PGHOST", options.get_socket().expect("a folder"));
        command.env("PGDATABASE", options.get_database().expect("a name"));
        command.env("PORT", self.controller_port.to_string()).stdout(self.log()).stderr(self.log());
        let program = Program::start(&mut command);
        until("the controller answers", || self.api("GET", "/apps", &Value::Null));
        program
    }

    /// Returns the controller's response, or `None` if the request fails.
    fn api(&self, method: &str, path: &str, body: &Value) -> Option<Value> {
        let url = format!("http://127.0.0.1:{}{path}", self.controller_port);
        let mut curl = Command::new("curl");
        curl.args(["-sf", "-u", ":key", "-X", method, "-H", "Content-Type: application/json"]);
        // Lists are streamed unless the client asks for JSON.
        curl.args(["-H", "Accept: application/json", &url]);
        if !body.is_null() {
            curl.args(["-d", &body.to_string()]);
        }
        let output = curl.output().expect("curl starts");
        output.status.success().then(|| serde_json::from_slice(&output.stdout).unwrap_or(Value::Null))
    }

    /// Creates an app and configures the test's certificate authority.
    fn configure(&self) {
        self.api("POST", "/apps", &json!({ "name": "shop" })).expect("an app");
        let config = json!({ "enabled": true, "contact_email": "operator@example.com", "terms_of_service_agreed": true,
            "directory_url": self.pebble.directory() });
        self.api("PUT", "/acme/config", &config).expect("it is configured");
    }

    /// Creates the route whose certificate is automatic.
    fn route(&self) -> String {
        let route =
            json!({ "type": "http", "service": "shop-web", "domain": DOMAIN, "managed_certificate_domain": DOMAIN });
        let route = self.api("POST", "/apps/shop/routes", &route).expect("a route");
        format!("/apps/shop/routes/http/{}", route["id"].as_str().expect("an id"))
    }

    fn router(&self, name: &str) -> Router {
        let api = flynn_test_support::port::reserve();
        let cache = self.folder.path().join(name);
        std::fs::create_dir_all(&cache).expect("the folder is ours");
        let mut command = Command::new(checkout::program("flynn-system"));
        command
            .env_clear()
            .env("COOKIE_KEY", "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=")
            .env("LISTEN_IP", "127.0.0.1");
        command.args(["router", "--workers", "1", "--api-port", &api.to_string()]);
        command.args(["--http-port", &self.ports[0].to_string(), "--https-port", &self.ports[1].to_string()]);
        command
            .env("CONTROLLER_URL", format!("http://127.0.0.1:{}", self.controller_port))
            .env("CONTROLLER_KEY", "key");
        command.env("ROUTES_KEPT", cache.join("routes.json")).env("ACME_CA", self.pebble.server_root());
        command.stdout(self.log()).stderr(self.log());
        let router = Router { _program: Program::start(&mut command), api };
        until("the router serves", || TcpStream::connect(("127.0.0.1", api)).ok());
        router
    }

    /// Checks that a client that trusts only the test root gets a response. There is no backend, so it is 503.
    fn check_served(&self) -> Option<()> {
        let root = self.folder.path().join("issuer.pem");
        std::fs::write(&root, self.pebble.issuer_root()).expect("the folder is ours");
        let mut curl = Command::new("curl");
        curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"]).arg(root);
        curl.args(["--resolve", &format!("{DOMAIN}:{}:127.0.0.1", self.ports[1])]);
        curl.arg(format!("https://{DOMAIN}:{}/", self.ports[1])).stderr(Stdio::null());
        (curl.output().expect("curl starts").stdout == b"503").then_some(())
    }

    /// Waits until one router serves the certificate, then until all do.
    fn until_all_serve(&self) {
        until("the certificate is served by all", || (0..20).try_for_each(|_| self.check_served()));
    }
}

struct Router {
    _program: Program,
    api: u16,
}

impl Router {
    /// Whether this router holds the lease.
    fn orders(&self) -> bool {
        let url = format!("http://127.0.0.1:{}/metrics", self.api);
        let metrics = Command::new("curl").args(["-sf", &url]).output().expect("curl starts").stdout;
        String::from_utf8_lossy(&metrics).lines().any(|line| line == "flynn_router_acme_orders_here 1")
    }
}

#[tokio::test]
async fn routers_of_a_cluster_share_certificates_through_the_controller() {
    let cluster = Cluster::new().await;
    let controller = cluster.controller();
    let routers = [cluster.router("one"), cluster.router("two")];
    cluster.api("POST", "/apps", &json!({ "name": "other" })).expect("an app");
    // Nothing is ordered before it is configured, and that needs no restart.
    assert!(!routers.iter().any(Router::orders));
    cluster.configure();
    let route = cluster.route();
    cluster.until_all_serve();
    assert_eq!(routers.iter().filter(|router| router.orders()).count(), 1, "one orders for all");
    let status = || cluster.api("GET", "/managed-certificates", &Value::Null).expect("a list")[0]["status"].clone();
    until("it is issued", || (status() == "issued").then_some(()));
    // A route that comes back has its certificate.
    cluster.api("DELETE", &route, &Value::Null).expect("it is deleted");
    until("nobody has the name", || cluster.check_served().is_none().then_some(()));
    let route = cluster.route();
    cluster.until_all_serve();
    // Without a managed domain, the route has no certificate.
    let plain =
        |managed: Value| json!({ "service": "shop-web", "domain": DOMAIN, "managed_certificate_domain": managed });
    cluster.api("PUT", &route, &plain(Value::Null)).expect("it is changed");
    until("the default certificate is served", || cluster.check_served().is_none().then_some(()));
    let mut with_certificate = plain(json!(DOMAIN));
    with_certificate["sticky"] = json!(true);
    cluster.api("PUT", &route, &with_certificate).expect("it is changed");
    cluster.until_all_serve();
    assert_eq!(cluster.pebble.orders(), 1, "{:#?}", cluster.pebble.log());
    let events = cluster.api("GET", "/events", &Value::Null).expect("events").to_string();
    assert!(events.contains("managed_certificate") && !events.contains("PRIVATE KEY"), "no event has a key");
    let log = std::fs::read_to_string(cluster.folder.path().join("log")).expect("the folder is ours");
    assert!(log.contains("automatic certificate is issued") && !log.contains("PRIVATE KEY"), "no log has a key");
    // All go down at once, and a router comes back alone.
    let cache = || std::fs::read_to_string(cluster.folder.path().join("two/routes.json")).unwrap_or_default();
    until("the last change is kept", || cache().contains("\"sticky\":true").then_some(()));
    drop((controller, routers));
    let _router = cluster.router("two");
    until("what was known is served", || cluster.check_served());
}

#[tokio::test]
async fn orders_resume_when_the_router_or_the_controller_dies_before_issuance() {
    let cluster = Cluster::new().await;
    let controller = cluster.controller();
    cluster.configure();
    let [one, two] = [cluster.router("one"), cluster.router("two")];
    let leader = until("one of them orders", || [&one, &two].iter().position(|router| router.orders()));
    cluster.route();
    until("an order is placed", || (cluster.pebble.orders() > 0).then_some(()));
    let other = if leader == 0 { (drop(one), two).1 } else { (drop(two), one).1 };
    // The controller is also down when the other router tries to take over.
    drop(controller);
    assert!(!other.orders());
    let controller = cluster.controller();
    until("the other one orders", || other.orders().then_some(()));
    // The controller goes down again during an order.
    let verified = || cluster.pebble.logged("POST /chalZ/");
    until("the challenge is announced", || (verified() > 0).then_some(()));
    drop(controller);
    let _controller = cluster.controller();
    until("the certificate is served", || cluster.check_served());
    assert_eq!(cluster.pebble.logged("There are now 2 accounts"), 0, "they share one account");
    assert!(cluster.pebble.orders() <= 2, "open orders are taken up again: {:#?}", cluster.pebble.log());
}

#[tokio::test]
async fn a_cluster_that_the_internet_cannot_reach_gets_one_wildcard_for_all_apps_and_renews_it() {
    let name_server = NameServer::start();
    let cluster = Cluster::with(|options| {
        options.name_server = Some(name_server.address);
        options.validity = Duration::from_secs(30);
    })
    .await;
    let _controller = cluster.controller();
    let _routers = [cluster.router("one"), cluster.router("two")];
    let certificate = |domain: &str| {
        let all = cluster.api("GET", "/managed-certificates", &Value::Null).expect("a list");
        all.as_array().expect("a list").iter().find(|it| it["domain"] == domain).cloned().unwrap_or_default()
    };

    // The name has no address, so the challenges by HTTP and TLS fail.
    cluster.configure();
    cluster.route();
    cluster
        .api("POST", "/apps", &json!({ "name": "controller", "meta": { "flynn-system-app": "true" } }))
        .expect("an app");
    let api_domain = "controller.example.com";
    let route = json!({ "type": "http", "service": "controller", "domain": api_domain, "managed_certificate_domain": api_domain });
    cluster.api("POST", "/apps/controller/routes", &route).expect("a route");
    until("both challenges fail", || certificate(DOMAIN)["last_error"].as_str()?.contains("tls-alpn-01").then_some(()));

    cluster.api("PUT", "/dns-zones/example.com", &name_server.zone_settings(TSIG_SECRET)).expect("the key is right");
    cluster.until_all_serve();

    let first = certificate("*.example.com")["cert"].clone();
    until("the app's failure is forgotten", || certificate(DOMAIN).get("last_error").is_none().then_some(()));
    let domains = cluster.api("GET", "/apps/shop/domains", &Value::Null).expect("a list");
    assert_eq!(domains[0]["certificate"], "automatic");

    let orders = cluster.pebble.orders();
    until("the wildcard is renewed", || (certificate("*.example.com")["cert"] != first).then_some(()));
    cluster.until_all_serve();
    assert_eq!(cluster.pebble.orders(), orders + 1, "the other names order nothing");
    assert_eq!(name_server.lookup("_acme-challenge.example.com", "TXT"), "");
    let log = std::fs::read_to_string(cluster.folder.path().join("log")).expect("the folder is ours");
    assert!(!log.contains(TSIG_SECRET));
}
