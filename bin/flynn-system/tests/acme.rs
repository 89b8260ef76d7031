//! `flynn-system router` resumes a certificate order after being killed at any step.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use flynn_pebble::{Options, Pebble};
use flynn_test_support::checkout;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const DOMAIN: &str = "shop.example.com";

/// A program that is killed when the test ends early.
struct Program(Child);

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A route file, ports, a certificate authority that validates at them, and a directory for certificates.
struct AcmeSetup {
    folder: tempfile::TempDir,
    ports: [u16; 2],
    pebble: Pebble,
}

impl AcmeSetup {
    fn new() -> Self {
        let ports = [flynn_test_support::port::reserve(), flynn_test_support::port::reserve()];
        let folder = tempfile::tempdir().expect("a folder");
        let routes = serde_json::json!({
            "routes": [{"domain": DOMAIN, "service": "s", "managed_certificate_domain": DOMAIN}],
        });
        std::fs::write(folder.path().join("routes.json"), routes.to_string()).expect("the folder is ours");
        let pebble = Pebble::start(Options { bad_nonces: 0, ..Options::new(ports[0], ports[1]) });
        Self { folder, ports, pebble }
    }

    fn certificates(&self) -> PathBuf {
        self.folder.path().join("acme")
    }

    fn router(&self) -> Program {
        let mut command = Command::new(checkout::program("flynn-system"));
        command.arg("router").arg("--routes").arg(self.folder.path().join("routes.json")).env_clear();
        command.env("COOKIE_KEY", "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=").env("LISTEN_IP", "127.0.0.1");
        command.args(["--http-port", &self.ports[0].to_string(), "--https-port", &self.ports[1].to_string()]);
        command.args(["--api-port", "0", "--workers", "1", "--acme-agree-tos"]);
        // Some settings are flags, and some are environment variables.
        command.arg("--acme-folder").arg(self.certificates()).args(["--acme-email", "operator@example.com"]);
        command.env("ACME_DIRECTORY", self.pebble.directory()).env("ACME_CA", self.pebble.server_root());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Program(command.spawn().expect("the program starts"))
    }

    /// Starts a router, and kills it when the certificate authority has logged this step.
    fn kill_router_after(&self, step: &str) {
        let before = self.pebble.logged(step);
        let router = self.router();
        // A completed step is not repeated, so also accept the finished certificate.
        let seen = || self.pebble.logged(step) > before || self.pebble.logged("POST /certZ/") > 0;
        until(step, Duration::from_millis(1), seen);
        drop(router);
        self.check_files();
    }

    /// Whether curl, trusting only the test root, gets a response over HTTPS. There is no backend, so it is 503.
    fn is_served(&self) -> bool {
        let root = self.folder.path().join("issuer.pem");
        std::fs::write(&root, self.pebble.issuer_root()).expect("the folder is ours");
        let url = format!("https://{DOMAIN}:{}/", self.ports[1]);
        let resolve = format!("{DOMAIN}:{}:127.0.0.1", self.ports[1]);
        let mut curl = Command::new("curl");
        curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}", "--resolve", &resolve, "--cacert"])
            .arg(root)
            .arg(url);
        curl.output().expect("curl starts").stdout == b"503"
    }

    /// Checks that no stored file is truncated.
    fn check_files(&self) {
        for part in ["accounts", "certificates", "challenges", "wanted"] {
            for entry in std::fs::read_dir(self.certificates().join(part)).into_iter().flatten() {
                let path = entry.expect("the folder is ours").path();
                if path.extension().is_some_and(|kind| kind == "json") {
                    check_json(&path);
                }
                assert!(path.extension().is_none_or(|kind| kind != "damaged"), "{}", path.display());
            }
        }
    }
}

fn check_json(path: &Path) {
    let text = std::fs::read(path).expect("the folder is ours");
    let record: serde_json::Value = serde_json::from_slice(&text).expect("a whole record");
    if let Some(issued) = record.get("issued") {
        assert!(issued["chain"].as_str().is_some_and(|chain| chain.contains("END CERTIFICATE")), "{record}");
        assert!(issued["key"].as_str().is_some_and(|key| key.contains("END PRIVATE KEY")), "{record}");
    }
}

/// Polls until the check succeeds or times out.
fn until(what: &str, pause: Duration, mut check: impl FnMut() -> bool) {
    flynn_test_support::timeout::wait_until(what, WAIT_TIMEOUT, pause, || check().then_some(()));
}

#[test]
fn a_router_that_is_killed_between_any_two_steps_gets_its_certificate() {
    let setup = AcmeSetup::new();
    // Each of these kills may cost an order. It can come before the order's address is stored, even if it was meant for the
    // step before, and a router that is dead during the verification fails it.
    let steps_before_verification = ["POST /sign-me-up", "POST /order-plz", "POST /chalZ/"];
    for step in steps_before_verification {
        setup.kill_router_after(step);
    }
    setup.kill_router_after("set VALID by completed challenge");
    let orders = setup.pebble.orders();
    assert!(orders <= steps_before_verification.len() + 1, "a kill costs at most one order: {orders}");

    setup.kill_router_after("POST /finalize-order/");
    setup.kill_router_after("POST /certZ/");
    let router = setup.router();
    until("the certificate is served", Duration::from_millis(100), || setup.is_served());
    drop(router);
    let _router = setup.router();
    until("the router listens", Duration::from_millis(1), || TcpStream::connect(("127.0.0.1", setup.ports[1])).is_ok());
    assert!(setup.is_served(), "the first connection after a restart finds the certificate");
    setup.check_files();
    assert_eq!(
        setup.pebble.logged("There are now 2 accounts"),
        0,
        "the account's key was kept before it was registered"
    );
    assert_eq!(setup.pebble.orders(), orders, "the verified order is taken up again");
}
