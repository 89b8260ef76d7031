//! A mock certificate authority that records and refuses all orders. It implements RFC 8555 up to that point.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flynn_acme::{ChallengeKind, Settings, Timing};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Seconds that the authority asks to wait.
pub(crate) const RETRY_AFTER_SECONDS: i64 = 7200;

pub(crate) struct Authority {
    address: SocketAddr,
    seen: Arc<Mutex<RequestLog>>,
}

/// The requests received so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestLog {
    pub(crate) accounts: Vec<Value>,
    pub(crate) orders: Vec<Value>,
    /// Certificates whose renewal information was requested.
    pub(crate) renewal_checks: Vec<String>,
    nonces_to_reject: usize,
}

impl RequestLog {
    /// Counts a request, and returns whether its nonce is rejected.
    fn reject_nonce(&mut self) -> bool {
        let is_rejected = self.nonces_to_reject > 0;
        self.nonces_to_reject = self.nonces_to_reject.saturating_sub(1);
        is_rejected
    }
}

impl Authority {
    /// Suggests `window` (RFC 3339) for renewals. Without one, it offers no renewal information.
    pub(crate) async fn start(window: Option<[String; 2]>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let seen = Arc::<Mutex<RequestLog>>::default();
        let log = Arc::clone(&seen);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, address, window.clone(), Arc::clone(&log)));
            }
        });
        Self { address, seen }
    }

    /// Rejects the nonces of this many of the next orders.
    pub(crate) fn reject_nonces(&self, count: usize) {
        self.seen.lock().nonces_to_reject = count;
    }

    pub(crate) fn seen(&self) -> RequestLog {
        self.seen.lock().clone()
    }

    pub(crate) fn settings(&self) -> Settings {
        Settings {
            directory: format!("http://{}/dir", self.address),
            email: None,
            roots: None,
            challenges: vec![ChallengeKind::Http01],
            // Only `Retry-After` can delay the retry.
            timing: Timing { min_retry_delay: Duration::ZERO, max_retry_delay: Duration::ZERO, ..Timing::default() },
        }
    }
}

fn payload_of(request: &[u8]) -> Value {
    let payload = serde_json::from_slice::<Value>(request).expect("JSON")["payload"].clone();
    let payload = BASE64_URL_SAFE_NO_PAD.decode(payload.as_str().expect("text")).expect("base64url");
    serde_json::from_slice(&payload).expect("the payload is JSON")
}

async fn serve(stream: TcpStream, address: SocketAddr, window: Option<[String; 2]>, seen: Arc<Mutex<RequestLog>>) {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        let mut length = 0;
        while !head.ends_with("\r\n\r\n") {
            let start = head.len();
            if stream.read_line(&mut head).await.unwrap_or(0) == 0 {
                return;
            }
            let line = head[start..].to_ascii_lowercase();
            length = line.strip_prefix("content-length:").map_or(length, |text| text.trim().parse().expect("a length"));
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await.expect("a body");
        let url = |path: &str| format!("http://{address}/{path}");
        let target = head.split(' ').nth(1).expect("a target");
        let (status, headers, response) = match (target, &window) {
            ("/dir", _) => {
                let mut directory =
                    json!({ "newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("order") });
                if window.is_some() {
                    directory["renewalInfo"] = url("renewal").into();
                }
                ("200 OK", String::new(), directory.to_string())
            }
            ("/nonce", _) => ("200 OK", String::new(), String::new()),
            ("/account", _) => {
                seen.lock().accounts.push(payload_of(&body));
                ("201 Created", format!("Location: {}\r\n", url("account/1")), "{}".to_owned())
            }
            ("/order", _) if seen.lock().reject_nonce() => {
                let problem = json!({ "type": "urn:ietf:params:acme:error:badNonce" });
                ("400 Bad Request", String::new(), problem.to_string())
            }
            ("/order", _) => {
                seen.lock().orders.push(payload_of(&body));
                let problem = json!({
                    "type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many certificates already issued",
                });
                ("429 Too Many Requests", format!("Retry-After: {RETRY_AFTER_SECONDS}\r\n"), problem.to_string())
            }
            (other, Some([start, end])) if other.starts_with("/renewal/") => {
                let certificate = other.trim_start_matches("/renewal/").to_owned();
                seen.lock().renewal_checks.push(certificate);
                let info = json!({ "suggestedWindow": { "start": start, "end": end } });
                ("200 OK", "Retry-After: 21600\r\n".to_owned(), info.to_string())
            }
            (other, _) => panic!("{other} is not asked for"),
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nReplay-Nonce: bm9uY2U\r\n{headers}Content-Length: {}\r\n\r\n",
            response.len()
        );
        let response = [head, response].concat();
        stream.write_all(response.as_bytes()).await.expect("the client reads");
    }
}
