//! Limits and listeners of a router.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use crate::custom_503_page::Page;
use crate::sticky_cookie::CookieKey;
use crate::tls::DefaultCertificate;

/// Timeouts and size limits.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Timeout for connecting to a backend. A request that has no other backend waits three times as long.
    pub dial: Duration,
    /// Timeout for the response head, counted from when the backend last consumed part of the request.
    pub response_head: Duration,
    /// How long a request waits for a job of its sleeping app.
    pub wake: Duration,
    /// How many requests may wait for one service.
    pub held_requests: usize,
    /// How long a backend may be silent while a request waits before it is probed. Zero disables probes.
    pub backend_silence: Duration,
    /// Backends tried for one request.
    pub attempts: usize,
    /// Idle timeout of a client connection between requests.
    pub idle: Duration,
    /// Timeout for a request head, counted from its first byte or, for the first request, from the start of the
    /// connection.
    pub request_head: Duration,
    pub tls_handshake: Duration,
    pub proxy_header: Duration,
    /// Idle connections to one backend, for each worker.
    pub pooled_per_backend: usize,
    /// Idle timeout of a backend connection.
    pub pooled_idle: Duration,
    /// A request that may not be retried, such as a POST, takes no backend connection that has been idle for this long.
    /// App servers close idle connections after as little as two seconds, and a request that crosses the close is lost.
    /// A new connection also proves that the backend's host is still reachable.
    pub pooled_idle_without_retry: Duration,
    /// Grace period for requests in flight on shutdown, and for idle client connections after a handover.
    pub drain: Duration,
    /// How long a worker's event loop may stall. Zero disables the watchdog.
    pub worker_stall: Duration,
    /// Grace period for requests and tunnels in flight after a handover.
    pub drain_handed_over: Duration,
    /// Clients' connections for each worker; more wait in the listeners' queues.
    pub connections: usize,
    /// Connections of one client (IPv4 address or IPv6 /64) to all HTTP and HTTPS ports. Unlimited by default, because
    /// a load balancer that hides its clients' addresses looks like a single client.
    pub connections_per_client: Option<u32>,
    /// Sessions of all UDP routes, which have equal shares. Each takes one of the host's 28,000 ephemeral ports.
    pub udp_sessions: usize,
    /// Requests of one client to the platform's APIs.
    pub api_requests_per_minute: u32,
    /// Whether those APIs refuse credentials that a public address sends over plain HTTP. Otherwise that is only logged.
    pub refuses_cleartext_keys: bool,
    /// Timeout for the next [`min_body_bytes`](Self::min_body_bytes) bytes of a request body. It counts only time in which the
    /// backend would accept more, and stops applying once the response head arrives.
    pub body_timeout: Duration,
    /// Bytes of a request body that must arrive within each [`body_timeout`](Self::body_timeout).
    pub min_body_bytes: u64,
    /// How long a client may leave available response data unread.
    pub write_timeout: Duration,
    /// How long a client may wait for a response after half-closing a keep-alive connection. Most such clients have
    /// given up. Clients that declared the request to be their last may wait as long as they stay connected.
    pub half_closed: Duration,
    /// Silence of the API's event stream after which a comment is sent.
    pub event_keep_alive: Duration,
    /// How long the controller may be unreachable before the status reports that routes may be stale.
    pub controller_outage: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            dial: Duration::from_secs(1),
            response_head: Duration::from_secs(600),
            wake: Duration::from_secs(60),
            held_requests: 2000,
            backend_silence: Duration::from_secs(5),
            attempts: 4,
            idle: Duration::from_secs(300),
            request_head: Duration::from_secs(60),
            tls_handshake: Duration::from_secs(10),
            proxy_header: Duration::from_secs(10),
            pooled_per_backend: 256,
            pooled_idle: Duration::from_secs(60),
            pooled_idle_without_retry: Duration::from_secs(1),
            drain: Duration::from_secs(20),
            worker_stall: Duration::from_secs(10),
            drain_handed_over: Duration::from_secs(3600),
            connections: 100_000,
            connections_per_client: None,
            udp_sessions: 16_000,
            api_requests_per_minute: 60_000,
            refuses_cleartext_keys: false,
            // Go Flynn has no limit. These abort only stuck transfers, not uploads that pause.
            body_timeout: Duration::from_secs(300),
            min_body_bytes: 1024,
            write_timeout: Duration::from_secs(300),
            half_closed: Duration::from_secs(10),
            event_keep_alive: Duration::from_secs(30),
            controller_outage: Duration::from_secs(120),
        }
    }
}

/// A port that the router listens on for HTTP or HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpPort {
    /// 0 lets the system choose.
    pub port: u16,
    pub tls: bool,
    /// Serves routes of the default ports, else those that name this port.
    pub default: bool,
}

/// Everything about a router that does not change while it runs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Address of all listeners; `None` for all addresses of both families.
    pub listen: Option<IpAddr>,
    /// Address of TCP and UDP routes, where it differs.
    pub listen_tcp: Option<IpAddr>,
    pub http: Vec<HttpPort>,
    /// Port of the router's own API. 0 lets the system choose, and `None` disables the API.
    pub api: Option<u16>,
    /// HTTP and HTTPS connections may start with a PROXY header.
    pub proxy_protocol: bool,
    /// Load balancers in front of the router. If any are set, only they may send a PROXY header or `X-Forwarded-*`
    /// headers; those headers from other clients are replaced. They are exempt from the per-client connection limit.
    pub trusted_proxies: Vec<IpNet>,
    /// The private networks whose addresses are clients, and not load balancers. See [`crate::PrivateClients`] for `None`.
    pub private_clients: Option<Vec<IpNet>>,
    pub cookie_key: CookieKey,
    pub default_certificate: Option<DefaultCertificate>,
    /// The custom 503 page.
    pub unavailable_page: Option<Page>,
    /// Threads that serve connections.
    pub workers: usize,
    /// Write a line for each request.
    pub access_log: bool,
    pub limits: Limits,
}

impl Limits {
    /// Returns the timeout for a connection. A backend on a host that stalls for a moment is still better than an error.
    pub(crate) fn dial_timeout(&self, is_only_backend: bool) -> Duration {
        if is_only_backend { self.dial * 3 } else { self.dial }
    }
}

impl Settings {
    /// Returns the settings of a router with one worker, and without ports.
    pub fn new(cookie_key: CookieKey) -> Self {
        Self {
            listen: None,
            listen_tcp: None,
            http: Vec::new(),
            api: None,
            proxy_protocol: false,
            trusted_proxies: Vec::new(),
            private_clients: None,
            cookie_key,
            default_certificate: None,
            unavailable_page: None,
            workers: 1,
            access_log: false,
            limits: Limits::default(),
        }
    }

    /// Whether the address is a trusted proxy's, or `None` if no proxies are configured.
    pub(crate) fn is_trusted(&self, address: IpAddr) -> Option<bool> {
        let address = address.to_canonical();
        let named = !self.trusted_proxies.is_empty();
        named.then(|| self.trusted_proxies.iter().any(|network| network.contains(&address)))
    }

    /// Whether a port is one that the router itself listens on.
    pub(crate) fn owns(&self, port: u16) -> bool {
        self.api == Some(port) || self.http.iter().any(|http| http.port == port)
    }
}
