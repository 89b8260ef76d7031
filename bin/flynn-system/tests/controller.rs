//! `flynn-system controller` migrates an empty database, serves, and exits on a signal. Also tests the router against
//! it.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use flynn_test_postgres::Database;
use flynn_test_support::checkout;

/// Killed on drop.
struct Program(Child);

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Program {
    fn assert_exits_on_signal(&mut self) {
        let pid = self.0.id().to_string();
        assert!(Command::new("kill").args(["-TERM", &pid]).status().expect("run kill").success());
        let ended = eventually("the program does not end", || self.0.try_wait().expect("wait"));
        assert!(ended.success(), "{ended}");
    }
}

fn controller(database: &Database, port: u16) -> Program {
    let options = database.options();
    let socket = options.get_socket().expect("a folder").to_str().expect("a path of ours");
    let started = Command::new(checkout::program("flynn-system"))
        .arg("controller")
        .env_clear()
        .envs([("AUTH_KEY", "key"), ("PGHOST", socket), ("PGUSER", "flynn")])
        .env("PGDATABASE", options.get_database().expect("a name"))
        .env("PORT", port.to_string())
        .spawn();
    Program(started.expect("start flynn-system"))
}

/// Returns a router's response status for a host, or `None` while nothing listens.
fn route_status(port: u16, host: &str) -> Option<u16> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    write!(stream, "GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    response.split_whitespace().nth(1)?.parse().ok()
}

/// Returns the status and body of a response, or `None` while nothing listens.
fn request(port: u16, head: &str, body: &str) -> Option<(String, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    let length = body.len();
    let head = format!("{head} HTTP/1.1\r\nhost: x\r\nconnection: close\r\nauthorization: Basic OmtleQ==\r\n");
    write!(stream, "{head}content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.lines().next()?.to_owned(), body.to_owned()))
}

/// Polls until the check returns a value.
fn eventually<T>(what: &str, check: impl FnMut() -> Option<T>) -> T {
    flynn_test_support::timeout::wait_until(
        what,
        flynn_test_support::timeout::seconds(60),
        Duration::from_millis(20),
        check,
    )
}

#[tokio::test]
async fn the_controller_serves_an_empty_database_and_exits_on_a_signal() {
    let database = Database::empty().await;
    let port = flynn_test_support::port::reserve();
    let mut program = controller(&database, port);
    let (status, app) = eventually("the API does not answer", || request(port, "POST /apps", r#"{"name":"shop"}"#));
    assert!(status.contains("200") && app.contains(r#""name":"shop""#), "{status} {app}");
    let (_, status) = request(port, "GET /.well-known/status", "").expect("an answer");
    assert!(status.contains("healthy"), "{status}");
    program.assert_exits_on_signal();
}

#[tokio::test]
async fn a_router_serves_the_controllers_routes_and_without_it_those_it_knew() {
    let database = Database::empty().await;
    let folder = tempfile::tempdir().expect("a folder");
    let port = flynn_test_support::port::reserve();
    let mut controller = controller(&database, port);
    let (_, app) = eventually("the API does not answer", || request(port, "POST /apps", r#"{"name":"shop"}"#));
    let app: serde_json::Value = serde_json::from_str(&app).expect("an app");
    let create = format!("POST /apps/{}/routes", app["id"].as_str().expect("an id"));
    let cache = folder.path().join("routes.json");
    let url = format!("http://127.0.0.1:{port}");
    let http = flynn_test_support::port::reserve();
    // As the releases of existing clusters start it.
    let ports = [http, flynn_test_support::port::reserve()].map(|port| port.to_string());
    let [http_port, https_port] = &ports;
    let start = || {
        let mut command = Command::new(checkout::program("flynn-system"));
        command.args(["router", "-http-port", http_port, &format!("-https-port={https_port}")]);
        command.args(["-tcp-range-start", "3000", "-tcp-range-end", "3500"]).env_clear();
        command.envs([("CONTROLLER_URL", &*url), ("CONTROLLER_KEY", "key"), ("LISTEN_IP", "127.0.0.1")]);
        command.envs([("COOKIE_KEY", "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc="), ("PROXY_PROTOCOL", "")]);
        command.env("ROUTES_KEPT", &cache).env("PORT", flynn_test_support::port::reserve().to_string());
        Program(command.spawn().expect("start flynn-system"))
    };
    let mut router = start();
    let is_routed = |host: &str| (route_status(http, host)? == 503).then_some(());
    request(port, &create, r#"{"type":"http","domain":"a.org","service":"s"}"#).expect("a route");
    eventually("the route is not served", || is_routed("a.org"));
    assert_eq!(route_status(http, "b.org"), Some(404));
    eventually("the route is not kept", || std::fs::read_to_string(&cache).ok()?.contains("a.org").then_some(()));
    for program in [&mut router, &mut controller] {
        program.assert_exits_on_signal();
    }
    let mut router = start();
    eventually("what was known is not served", || is_routed("a.org"));
    let _controller = self::controller(&database, port);
    eventually("the controller does not answer again", || {
        request(port, &create, r#"{"type":"http","domain":"b.org","service":"s"}"#)
    });
    eventually("a new route is not served", || is_routed("b.org"));
    router.assert_exits_on_signal();
}

#[test]
fn a_router_that_waits_for_a_controller_exits_on_a_signal() {
    let mut command = Command::new(checkout::program("flynn-system"));
    command.arg("router").env_clear().stderr(Stdio::piped());
    command.envs([("CONTROLLER_URL", "http://127.0.0.1:1"), ("CONTROLLER_KEY", "key")]);
    command.env("COOKIE_KEY", "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=");
    let mut router = Program(command.spawn().expect("start flynn-system"));
    let log = BufReader::new(router.0.stderr.take().expect("it is piped"));
    let mut lines = log.lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("cannot follow")), "it says what it waits for");
    router.assert_exits_on_signal();
}

#[test]
fn errors_name_their_variable() {
    for (name, value) in
        [("AUTH_KEY", ""), ("NAME_SEED", "xyz"), ("ACCESS_TOKEN_KEY", "x"), ("PORT", "x"), ("PGHOST", "")]
    {
        let right = [("AUTH_KEY", "key"), ("PGHOST", "/nowhere")];
        let output = Command::new(checkout::program("flynn-system"))
            .arg("controller")
            .env_clear()
            .envs(right)
            .env(name, value)
            .output()
            .expect("start flynn-system");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(name), "{name}={value:?}: {stderr}");
    }
}
