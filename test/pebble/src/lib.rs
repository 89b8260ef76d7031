//! A real ACME server for tests: Let's Encrypt's Pebble and its DNS server, from the Debian package `pebble`
//! (script/setup installs it). Both listen on loopback; every name resolves to 127.0.0.1.
//! [`NameServer`] has a zone for challenges by DNS.

#![forbid(unsafe_code)]

mod name_server;
mod process;

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PKCS_ECDSA_P256_SHA256};

pub use name_server::{NameServer, TSIG_SECRET, ZONE};
pub use process::Program;
use process::{START_TIMEOUT, free_port};

/// Sets of ports that are tried.
const MAX_START_ATTEMPTS: usize = 5;

/// How the server behaves.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where it verifies HTTP-01.
    pub http_port: u16,
    /// Where it verifies TLS-ALPN-01.
    pub https_port: u16,
    /// Lifetime of the certificates it issues.
    pub validity: Duration,
    /// Percentage of valid nonces that it rejects.
    pub bad_nonces: u8,
    /// Requires external account binding with this key id and HMAC key (base64url).
    pub external_account: Option<(String, String)>,
    /// Asks this server instead of its own, in which every name resolves.
    pub name_server: Option<SocketAddr>,
}

impl Options {
    /// Options for a server that validates at these ports and issues certificates for 90 days.
    pub fn new(http_port: u16, https_port: u16) -> Self {
        let validity = Duration::from_secs(90 * 24 * 3600);
        Self { http_port, https_port, validity, bad_nonces: 5, external_account: None, name_server: None }
    }
}

/// A running server with in-memory state. Stops when dropped.
pub struct Pebble {
    dir: tempfile::TempDir,
    /// The ACME, management and DNS ports.
    ports: [u16; 3],
    options: Options,
    dns: Option<Program>,
    server: Option<Program>,
    log: Arc<Mutex<Vec<String>>>,
}

impl Pebble {
    /// Starts the server and waits until it responds.
    ///
    /// # Panics
    /// When the package is missing, or a program does not start.
    pub fn start(options: Options) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        make_certificate(dir.path());
        let mut this = Self { dir, ports: [0; 3], options, dns: None, server: None, log: Arc::default() };
        for _ in 0..MAX_START_ATTEMPTS {
            this.ports = [free_port(), free_port(), free_port()];
            this.start_dns();
            if this.serve() {
                return this;
            }
            // Another process took one of the ports.
        }
        panic!("pebble does not start: {:?}", this.log());
    }

    fn start_dns(&mut self) {
        let mut command = Command::new("pebble-challtestsrv");
        command.args(["-dns01", &format!("127.0.0.1:{}", self.ports[2])]);
        command.args(["-management", &format!("127.0.0.1:{}", free_port())]);
        command.args([
            "-http01",
            "",
            "-https01",
            "",
            "-tlsalpn01",
            "",
            "-defaultIPv4",
            "127.0.0.1",
            "-defaultIPv6",
            "",
        ]);
        let started = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let started = started.expect("pebble-challtestsrv starts: script/setup installs the package `pebble`");
        self.dns = Some(Program(started));
    }

    /// Starts the server and waits until it listens. Returns false if one of the programs exits instead.
    fn serve(&mut self) -> bool {
        let [port, management, dns] = self.ports;
        let file = |name: &str| self.dir.path().join(name);
        let config = serde_json::json!({"pebble": {
            "listenAddress": format!("127.0.0.1:{port}"),
            "managementListenAddress": format!("127.0.0.1:{management}"),
            "certificate": file("server.pem"),
            "privateKey": file("server.key"),
            "httpPort": self.options.http_port,
            "tlsPort": self.options.https_port,
            "certificateValidityPeriod": self.options.validity.as_secs(),
            "externalAccountBindingRequired": self.options.external_account.is_some(),
            "externalAccountMACKeys": self.options.external_account.iter().cloned().collect::<BTreeMap<_, _>>(),
        }});
        std::fs::write(file("config.json"), config.to_string()).expect("the folder is ours");
        let mut command = Command::new("pebble");
        let name_server = self.options.name_server.unwrap_or(([127, 0, 0, 1], dns).into());
        command.arg("-config").arg(file("config.json")).args(["-dnsserver", &name_server.to_string()]);
        command.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", self.options.bad_nonces.to_string());
        // Tests rely on every order being validated again.
        command.env("PEBBLE_AUTHZREUSE", "0");
        let mut server = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("pebble starts");
        let lines = BufReader::new(server.stdout.take().expect("it is piped"));
        let log = Arc::clone(&self.log);
        std::thread::spawn(move || {
            for line in lines.lines().map_while(Result::ok) {
                log.lock().push(line);
            }
        });
        self.server = Some(Program(server));
        let started_at = Instant::now();
        // Another process may have taken a port and respond there. Only our server has the certificate.
        let urls = [format!("https://localhost:{port}/dir"), format!("https://localhost:{management}/roots/0")];
        while !urls.iter().all(|url| self.get(url).is_some()) {
            if !self.server.iter_mut().chain(&mut self.dns).all(Program::is_running) {
                return false;
            }
            assert!(started_at.elapsed() < START_TIMEOUT, "pebble does not listen: {:?}", self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
        self.server.iter_mut().chain(&mut self.dns).all(Program::is_running)
    }

    /// URL of its directory.
    pub fn directory(&self) -> String {
        format!("https://localhost:{}/dir", self.ports[0])
    }

    /// PEM file of the certificate authority that signed the server's own TLS certificate.
    pub fn server_root(&self) -> PathBuf {
        self.dir.path().join("root.pem")
    }

    /// PEM of the root of the certificates that it issues.
    ///
    /// # Panics
    /// When it does not respond.
    pub fn issuer_root(&self) -> String {
        let url = format!("https://localhost:{}/roots/0", self.ports[1]);
        self.get(&url).expect("pebble serves its root certificate")
    }

    /// Fetches a URL, accepting only this server's certificate. Returns `None` on failure.
    fn get(&self, url: &str) -> Option<String> {
        let output = Command::new("curl").args(["-sf", "--cacert"]).arg(self.server_root()).arg(url).output();
        let output = output.expect("curl starts: script/setup installs it");
        output.status.success().then(|| String::from_utf8(output.stdout).expect("text"))
    }

    /// Returns the lines logged so far.
    pub fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }

    /// Number of log lines with this in them.
    pub fn logged(&self, part: &str) -> usize {
        self.log().iter().filter(|line| line.contains(part)).count()
    }

    /// Restarts the server on the same port, with empty state and a new certificate authority.
    ///
    /// # Panics
    /// If another process took the port.
    pub fn restart(&mut self) {
        self.stop();
        assert!(self.serve(), "pebble does not start again: {:?}", self.log());
    }

    /// Counts the orders placed. There are more requests, because clients retry after a rejected nonce.
    pub fn orders(&self) -> usize {
        self.logged("orders in the db")
    }

    /// Kills the server. Its port then refuses connections.
    pub fn stop(&mut self) {
        self.server = None;
    }
}

/// Writes a certificate authority, and a certificate for loopback signed by it.
fn make_certificate(dir: &Path) {
    let mut params = CertificateParams::new(Vec::new()).expect("parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key"))
        .expect("a certificate");
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut params = CertificateParams::new(["localhost", "127.0.0.1"].map(str::to_owned)).expect("parameters");
    // A subject like that of its issuer would look self-signed.
    params.distinguished_name.push(DnType::CommonName, "localhost");
    let certificate = params.signed_by(&key, &issuer).expect("a certificate");
    for (name, text) in
        [("root.pem", issuer.pem()), ("server.pem", certificate.pem()), ("server.key", key.serialize_pem())]
    {
        std::fs::write(dir.join(name), text).expect("the folder is ours");
    }
}
