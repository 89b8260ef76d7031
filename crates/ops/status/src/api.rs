//! The HTTP API.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use flynn_cluster_client::Cluster;
use flynn_discoverd_client::Client;
use flynn_http::ServerOptions;
use flynn_lifecycle::{Lifecycle, LifecycleError, Report};
use flynn_types::error::with_causes;
use flynn_types::secret::Secret;
use flynn_types::status::Status;
use http::{HeaderValue, Method, StatusCode, header};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::access::Access;
use crate::components::{COMPONENTS, Component};
use crate::probe;

const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
const KEY_REQUIRED: &str = "Send the STATUS_KEY, or add your own private address to the router's PRIVATE_CLIENTS. Never add a load balancer's.\n";

/// The service's settings.
#[derive(Clone, Debug)]
pub struct Config {
    pub discoverd: Client,
    /// The key that requests from public addresses need, if any.
    pub key: Option<Secret>,
    /// Reported as the cluster's version.
    pub version: String,
    pub components: &'static [Component],
    /// How long a status is cached.
    pub cache_ttl: Duration,
}

impl Config {
    pub fn new(discoverd: Client, key: Option<String>) -> Self {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Self {
            discoverd,
            key: key.map(Secret::new),
            version,
            components: &COMPONENTS,
            cache_ttl: Duration::from_secs(1),
        }
    }
}

struct Shared {
    config: Config,
    access: Access,
    /// Locked during a probe, so that concurrent requests share its result.
    last: Mutex<Option<(Instant, Status)>>,
    last_report: Mutex<Option<(Instant, Report)>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Page {
    Components,
    Text,
    Json,
    Metrics,
}

impl Page {
    fn of(request: &Request) -> Self {
        let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
        match request.uri().path() {
            "/report" => Self::Text,
            "/report.json" => Self::Json,
            "/metrics" => Self::Metrics,
            "/" if accept.is_some_and(|accept| accept.starts_with("text/html,application/xhtml")) => Self::Text,
            _ => Self::Components,
        }
    }
}

/// Serves until `shutdown` is cancelled.
pub async fn serve(config: Config, listener: TcpListener, shutdown: CancellationToken) -> io::Result<()> {
    info!(address = %listener.local_addr()?, "listening");
    let access = Access::new(config.key.clone());
    let shared = Arc::new(Shared { config, access, last: Mutex::default(), last_report: Mutex::default() });
    let router = Router::new().fallback(handle).with_state(shared);
    flynn_http::serve(listener, router, shutdown, ServerOptions::default()).await
}

async fn handle(
    State(shared): State<Arc<Shared>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
) -> Response {
    let mut response = match *request.method() {
        Method::GET | Method::HEAD => {
            if shared.access.allows(peer.ip(), request.headers(), request.uri().query()) {
                let page = Page::of(&request);
                shared.respond(page).await
            } else {
                (StatusCode::UNAUTHORIZED, KEY_REQUIRED).into_response()
            }
        }
        Method::OPTIONS => preflight(),
        _ => StatusCode::METHOD_NOT_ALLOWED.into_response(),
    };
    response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    response
}

/// Responds to the CORS preflight that browsers send before a request with a key, as the dashboard makes.
fn preflight() -> Response {
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "Authorization, Accept, Content-Type"),
        (header::ACCESS_CONTROL_MAX_AGE, "3600"),
    ];
    headers.into_response()
}

impl Shared {
    async fn respond(&self, page: Page) -> Response {
        if page == Page::Components {
            return flynn_http::status(&self.status().await);
        }
        match self.report().await {
            Err(err) => (StatusCode::INTERNAL_SERVER_ERROR, with_causes(&err)).into_response(),
            // Prometheus ignores the content of an error.
            Ok(report) if page == Page::Metrics => {
                ([(header::CONTENT_TYPE, METRICS_TYPE)], report.metrics()).into_response()
            }
            Ok(report) => {
                let code = if report.healthy { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
                if page == Page::Json {
                    (code, Json(report)).into_response()
                } else {
                    (code, report.to_string()).into_response()
                }
            }
        }
    }

    async fn report(&self) -> Result<Report, LifecycleError> {
        let mut last = self.last_report.lock().await;
        if let Some((at, report)) = &*last
            && at.elapsed() < self.config.cache_ttl
        {
            return Ok(report.clone());
        }
        let report = Lifecycle::new(Cluster::new(self.config.discoverd.clone(), None)).report().await?;
        *last = Some((Instant::now(), report.clone()));
        Ok(report)
    }

    async fn status(&self) -> Status {
        let mut last = self.last.lock().await;
        if let Some((at, status)) = &*last
            && at.elapsed() < self.config.cache_ttl
        {
            return status.clone();
        }
        let status = probe::cluster(self.config.components, &self.config.discoverd, &self.config.version).await;
        *last = Some((Instant::now(), status.clone()));
        status
    }
}
