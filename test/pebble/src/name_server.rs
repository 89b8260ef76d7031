//! A real name server for tests: BIND's `named` on loopback, with one zone that takes signed updates (RFC 2136).

use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::process::{Program, START_TIMEOUT, free_port};

/// The only zone. It has no addresses but that of its name server, so a challenge by HTTP fails there.
pub const ZONE: &str = "example.com";
/// The secret of the TSIG key that may change the zone.
pub const TSIG_SECRET: &str = "c2VjcmV0IG9mIHRoZSB0ZXN0cywgMzIgYnl0ZXMhISE=";

/// Stops when dropped.
pub struct NameServer {
    pub address: SocketAddr,
    _program: Program,
    _dir: tempfile::TempDir,
}

impl NameServer {
    /// # Panics
    /// If `named` is missing, or does not start.
    pub fn start() -> Self {
        let (dir, port) = (tempfile::tempdir().expect("a folder"), free_port());
        // Without recursion, validation and notifications, it sends nothing by itself.
        let config = format!(
            r#"options {{
                directory "{dir}"; pid-file none; session-keyfile none;
                listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
                recursion no; dnssec-validation no; notify no;
            }};
            controls {{ }};
            key "flynn" {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};
            zone "{ZONE}" {{ type primary; file "zone"; update-policy {{ grant flynn zonesub TXT; }}; }};"#,
            dir = dir.path().display(),
        );
        let zone = "$TTL 1\n@ SOA ns admin 1 60 60 600 1\n@ NS ns\nns A 127.0.0.1\n";
        for (name, text) in [("named.conf", config.as_str()), ("zone", zone)] {
            std::fs::write(dir.path().join(name), text).expect("the folder is ours");
        }

        let log = dir.path().join("log");
        let mut command = Command::new("named");
        command.args(["-g", "-4", "-n", "1", "-c"]).arg(dir.path().join("named.conf"));
        command.stdout(Stdio::null()).stderr(std::fs::File::create(&log).expect("the folder is ours"));
        let program = Program(command.spawn().expect("named starts: script/setup installs it"));
        let server = Self { address: (Ipv4Addr::LOCALHOST, port).into(), _program: program, _dir: dir };

        let started_at = Instant::now();
        while !server.lookup(ZONE, "SOA").contains("admin") {
            assert!(started_at.elapsed() < START_TIMEOUT, "named does not answer: {:?}", std::fs::read_to_string(&log));
            std::thread::sleep(Duration::from_millis(20));
        }
        server
    }

    /// Returns the records of a name as `dig +short` prints them.
    ///
    /// # Panics
    /// If `dig` is missing.
    pub fn lookup(&self, name: &str, kind: &str) -> String {
        let mut dig = Command::new("dig");
        dig.args(["+short", "+tries=1", "@127.0.0.1", "-p", &self.address.port().to_string(), name, kind]);
        String::from_utf8_lossy(&dig.output().expect("dig starts").stdout).into_owned()
    }

    /// Returns the body of `PUT /dns-zones/{zone}` for this server.
    pub fn zone_settings(&self, secret: &str) -> Value {
        let address = self.address.to_string();
        let env = json!({ "RFC2136_NAMESERVER": address, "RFC2136_TSIG_KEY": "flynn", "RFC2136_TSIG_SECRET": secret });
        json!({ "provider": "rfc2136", "env": env, "name_servers": [address] })
    }
}
