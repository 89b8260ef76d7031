//! The proxies and their backend, on loopback.

use std::fs::File;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use flynn_harness::wait_until;

/// nginx inherits headers into a location only when it sets none of its own.
const HEADERS: &str = "proxy_set_header Host $host; proxy_set_header X-Request-Id $request_id;
    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-Proto $scheme;
    proxy_set_header X-Forwarded-Port $server_port; proxy_set_header X-Request-Start $msec;";
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// 32 bytes of 7.
const COOKIE_KEY: &str = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";

/// A process that is stopped when dropped.
pub(crate) struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ = Command::new("kill").arg(self.0.id().to_string()).status(); // nginx stops its workers
        let _ = self.0.wait();
    }
}

pub(crate) struct Proxy {
    pub(crate) name: &'static str,
    http: u16,
    https: u16,
    running: ChildGuard,
}

impl Proxy {
    /// A router of ours with these routes.
    pub(crate) fn ours(dir: &Path, routes: &Path, workers: usize) -> anyhow::Result<Self> {
        let (http, https) = (free_port()?, free_port()?);
        Ok(Self { name: "flynn", http, https, running: router(dir, routes, workers, http, https)? })
    }

    /// Uses a host name, so that clients send SNI.
    pub(crate) fn local_url(&self, tls: bool) -> String {
        self.url(tls, "/100").replace("127.0.0.1", "localhost")
    }

    pub(crate) fn url(&self, tls: bool, path: &str) -> String {
        match tls {
            true => format!("https://127.0.0.1:{}{path}", self.https),
            false => format!("http://127.0.0.1:{}{path}", self.http),
        }
    }

    pub(crate) fn port(&self) -> u16 {
        self.http
    }

    /// The first of [`Self::processes`].
    pub(crate) fn process(&self) -> u32 {
        self.processes()[0]
    }

    /// The processes that work: nginx's are children of the one that was started.
    pub(crate) fn processes(&self) -> Vec<u32> {
        let pid = self.running.0.id();
        let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
        if children.is_empty() { vec![pid] } else { children.split_whitespace().flat_map(str::parse).collect() }
    }
}

pub(crate) struct Testbed {
    /// nginx, HAProxy, and ours last.
    pub(crate) proxies: Vec<Proxy>,
    pub(crate) dir: PathBuf,
    routes: PathBuf,
    pub(crate) backend: u16,
    websockets: u16,
    _backends: [ChildGuard; 2],
    _dir: tempfile::TempDir,
}

impl Testbed {
    pub(crate) fn start() -> anyhow::Result<Self> {
        Self::with_workers(1)
    }

    pub(crate) fn with_workers(workers: usize) -> anyhow::Result<Self> {
        let temporary = tempfile::tempdir()?;
        let dir = temporary.path().to_owned();
        prepare(&dir)?;
        let (backend, websockets) = (free_port()?, free_port()?);
        let files =
            format!("server {{ listen 127.0.0.1:{backend}; root {}/www; open_file_cache max=8; }}", dir.display());
        let nginx_backend = nginx(&dir, "backend", 1, &files)?;
        let echo =
            Command::new(example("backend")?).args(["echo", &websockets.to_string()]).stdout(Stdio::null()).spawn();
        let echo = ChildGuard(echo.context("start the backend of WebSockets: script/bench builds it")?);
        let routes = dir.join("routes.json");
        let mut this = Self {
            proxies: Vec::new(),
            dir,
            routes,
            backend,
            websockets,
            _backends: [nginx_backend, echo],
            _dir: temporary,
        };
        this.change_routes(&[])?;
        this.proxies =
            vec![this.nginx(workers)?, this.haproxy(workers)?, Proxy::ours(&this.dir, &this.routes, workers)?];
        let ports = this.proxies.iter().flat_map(|proxy| [proxy.http, proxy.https]).chain([backend, websockets]);
        for port in ports {
            wait_until(START_TIMEOUT, &format!("port {port} is open"), || TcpStream::connect(("127.0.0.1", port)))
                .with_context(|| std::fs::read_to_string(this.dir.join("log")).unwrap_or_default())?;
        }

        // A port is open before the workers behind it exist.
        for proxy in &this.proxies {
            let mut curl = Command::new("curl");
            anyhow::ensure!(
                curl.args(["-f", &proxy.url(false, "/100")]).output()?.status.success(),
                "{} fails",
                proxy.name
            );
        }
        Ok(this)
    }

    /// Writes the route file of ours, with more routes than the peers have.
    pub(crate) fn change_routes(&self, more: &[serde_json::Value]) -> anyhow::Result<()> {
        let mut routes = vec![
            serde_json::json!({"domain": "*", "service": "files"}),
            serde_json::json!({"domain": "*", "path": "/socket/", "service": "sockets"}),
        ];
        routes.extend_from_slice(more);
        let services = serde_json::json!({
            "files": {"instances": [format!("127.0.0.1:{}", self.backend)]},
            "sockets": {"instances": [format!("127.0.0.1:{}", self.websockets)]},
        });
        write_routes(&self.routes, &serde_json::json!({"routes": routes, "services": services}))
    }

    fn nginx(&self, workers: usize) -> anyhow::Result<Proxy> {
        let (http, https) = (free_port()?, free_port()?);
        let backend = self.backend;
        let websockets = self.websockets;
        let dir = self.dir.display();
        let inside = format!(
            "upstream files {{ server 127.0.0.1:{backend}; keepalive 256; keepalive_requests 1000000000; }}
            ssl_protocols TLSv1.2 TLSv1.3;
            ssl_certificate {dir}/cert.pem; ssl_certificate_key {dir}/key.pem;
            proxy_http_version 1.1; proxy_buffers 8 16k; ssl_session_cache shared:sessions:10m;
            server {{
                listen 127.0.0.1:{http} reuseport; listen 127.0.0.1:{https} ssl http2 reuseport;
                location / {{ proxy_pass http://files; proxy_buffer_size 16k; proxy_set_header Connection \"\"; {HEADERS} }}
                location /socket/ {{
                    proxy_pass http://127.0.0.1:{websockets}; proxy_read_timeout 600;
                    proxy_set_header Connection upgrade; proxy_set_header Upgrade $http_upgrade; {HEADERS}
                }}
            }}"
        );
        Ok(Proxy { name: "nginx", http, https, running: nginx(&self.dir, "nginx", workers, &inside)? })
    }

    fn haproxy(&self, workers: usize) -> anyhow::Result<Proxy> {
        let (http, https) = (free_port()?, free_port()?);
        let backend = self.backend;
        let websockets = self.websockets;
        let dir = self.dir.display();
        let connections = connections()?;
        let config = format!(
            "global
    nbthread {workers}
    maxconn {connections}
defaults
    mode http
    timeout connect 1s
    timeout client 300s
    timeout server 600s
    timeout tunnel 600s
frontend in
    bind 127.0.0.1:{http}
    bind 127.0.0.1:{https} ssl crt {dir}/pair.pem alpn h2,http/1.1
    option forwardfor
    unique-id-format %[uuid()]
    http-request set-header X-Request-Id %[unique-id]
    http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
    http-request set-header X-Forwarded-Port %[dst_port]
    http-request set-header X-Request-Start %[date()]
    use_backend sockets if {{ path_beg /socket/ }}
    default_backend files
backend files
    http-reuse always
    server one 127.0.0.1:{backend}
backend sockets
    server one 127.0.0.1:{websockets}
"
        );
        let path = self.dir.join("haproxy.cfg");
        std::fs::write(&path, config)?;
        let running = start(&self.dir, Command::new("haproxy").arg("-f").arg(&path))?;
        Ok(Proxy { name: "HAProxy", http, https, running })
    }
}

pub(crate) fn router(dir: &Path, routes: &Path, workers: usize, http: u16, https: u16) -> anyhow::Result<ChildGuard> {
    let mut command = Command::new(program("flynn-system")?);
    command.args(["router", "--workers", &workers.to_string(), "--routes"]).arg(routes);
    for (name, port) in [("--http-port", http), ("--https-port", https), ("--api-port", free_port()?)] {
        command.args([name, &port.to_string()]);
    }
    command.arg("--tls-cert").arg(dir.join("cert.pem")).arg("--tls-key").arg(dir.join("key.pem"));
    start(dir, command.env("COOKIE_KEY", COOKIE_KEY).env("LISTEN_IP", "127.0.0.1"))
}

/// Replaces the file atomically, as an editor does. It does not sync, which would distort the measurements.
pub(crate) fn write_routes(path: &Path, routes: &serde_json::Value) -> anyhow::Result<()> {
    let new = path.with_extension("new");
    std::fs::write(&new, serde_json::to_vec(routes)?)?;
    Ok(std::fs::rename(&new, path)?)
}

/// How many connections a proxy may have, with two descriptors each.
pub(crate) fn connections() -> anyhow::Result<usize> {
    let limits = std::fs::read_to_string("/proc/self/limits")?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files")).context("no limit of open files")?;
    let files: usize = line.split_whitespace().next().and_then(|word| word.parse().ok()).unwrap_or(usize::MAX);
    Ok((files / 2).saturating_sub(100).min(20_000))
}

pub(crate) fn free_port() -> anyhow::Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// Files to serve and a certificate.
pub(crate) fn prepare(dir: &Path) -> anyhow::Result<()> {
    // nginx's workers are another user.
    Command::new("chmod").arg("755").arg(dir).status()?;
    std::fs::create_dir(dir.join("www"))?;
    std::fs::write(dir.join("www/100"), "x".repeat(100))?;
    std::fs::write(dir.join("www/10k"), "x".repeat(10 * 1024))?;
    let (cert, key) = (dir.join("cert.pem"), dir.join("key.pem"));
    let output = Command::new("openssl")
        .args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"])
        .args(["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost", "-keyout"])
        .arg(&key)
        .arg("-out")
        .arg(&cert)
        .output()
        .context("run openssl")?;
    anyhow::ensure!(output.status.success(), "openssl: {}", String::from_utf8_lossy(&output.stderr));
    let pair = [std::fs::read(&cert)?, std::fs::read(&key)?].concat();
    Ok(std::fs::write(dir.join("pair.pem"), pair)?)
}

/// Starts an nginx whose workers are root: other users may not see into the directory of this checkout.
pub(crate) fn nginx(dir: &Path, name: &str, workers: usize, inside: &str) -> anyhow::Result<ChildGuard> {
    let run_dir = dir.join(name);
    std::fs::create_dir(&run_dir)?;
    let run_dir = run_dir.display();
    let connections = 2 * connections()?;
    let config = format!(
        "user root; worker_processes {workers}; daemon off; pid {run_dir}/pid; error_log {run_dir}/log;
        events {{ worker_connections {connections}; }}
        http {{
            access_log off; keepalive_requests 1000000000; keepalive_timeout 600;
            client_body_temp_path {run_dir}/a; proxy_temp_path {run_dir}/b; fastcgi_temp_path {run_dir}/c;
            uwsgi_temp_path {run_dir}/d; scgi_temp_path {run_dir}/e;
            {inside}
        }}"
    );
    let path = dir.join(format!("{name}.conf"));
    std::fs::write(&path, config)?;
    start(dir, Command::new("nginx").arg("-c").arg(&path))
}

/// Starts a program that writes into the directory's log.
pub(crate) fn start(dir: &Path, command: &mut Command) -> anyhow::Result<ChildGuard> {
    let log = File::options().create(true).append(true).open(dir.join("log"))?;
    let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
    child.map(ChildGuard).with_context(|| format!("start {:?}", command.get_program()))
}

/// A program that is built beside this one.
pub(crate) fn program(name: &str) -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe()?;
    Ok(own.parent().context("this program has no folder")?.join(name))
}

fn example(name: &str) -> anyhow::Result<PathBuf> {
    program(&format!("examples/{name}"))
}
