//! The server loop: connection limits, request ids and graceful shutdown.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::{HeaderName, HeaderValue, Request, StatusCode, Version, header};
use axum::response::{IntoResponse as _, Response};
use flynn_types::error::ApiError;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower_service::Service as _;
use tracing::{Instrument as _, debug, error, info};

use crate::Failure;
use crate::send_file::{Output, SendFile};
use crate::shared_body::share;
use crate::stall::{StallExemption, StallGuard};

/// Limits of a server.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// How long a new or idle connection may take to send the next request's headers.
    pub header_timeout: Duration,
    /// How long requests in flight may continue after shutdown starts.
    pub grace: Duration,
    /// Connections at once; more wait in the listener's queue.
    pub max_connections: usize,
    /// Longest time that a write may make no progress before the connection is cut. Upgraded ones have no limit.
    pub stall_limit: Duration,
    /// Log each request at level info and not only at debug.
    pub log_requests: bool,
    /// Frequently requested paths, such as heartbeats, that are always logged at debug level.
    pub heartbeats: &'static [&'static str],
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            header_timeout: Duration::from_secs(300),
            grace: Duration::from_secs(5),
            max_connections: 8192,
            stall_limit: Duration::from_secs(120),
            log_requests: false,
            heartbeats: &[],
        }
    }
}

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// How long shutdown waits for the first request of a new connection.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves until `shutdown` is cancelled. Then it closes event streams and lets requests finish within the grace period.
/// Upgraded connections outlive the server.
pub fn serve(
    listener: TcpListener,
    router: Router,
    shutdown: CancellationToken,
    options: ServerOptions,
) -> BoxFuture<'static, io::Result<()>> {
    // Boxed, so that only this crate compiles the server. See `profile.dev` in the workspace's Cargo.toml.
    Box::pin(serve_until_shutdown(listener, router, shutdown, options))
}

async fn serve_until_shutdown(
    listener: TcpListener,
    router: Router,
    shutdown: CancellationToken,
    options: ServerOptions,
) -> io::Result<()> {
    let slots = Arc::new(Semaphore::new(options.max_connections));
    let tasks = TaskTracker::new();
    // Cancelled after the grace period, which aborts the remaining connections.
    let cut_off = CancellationToken::new();
    let _cut_off_when_dropped = cut_off.clone().drop_guard();
    loop {
        let (stream, peer, slot) = tokio::select! {
            // A successor may share the socket, and would lose a connection that this server takes only to close it.
            biased;
            () = shutdown.cancelled() => break,
            accepted = flynn_tasks::accept("http", || accept(&listener, &slots)) => accepted,
        };
        let connection = serve_connection(stream, peer, router.clone(), shutdown.clone(), options.clone());
        let cut_off = cut_off.clone();
        tasks.spawn(async move {
            cut_off.run_until_cancelled(connection).await;
            drop(slot);
        });
    }
    drop(listener);
    tasks.close();
    if tokio::time::timeout(options.grace, tasks.wait()).await.is_err() {
        debug!(connections = tasks.len(), "cutting off connections that outlast the grace time");
    }
    Ok(())
}

type Accepted = (TcpStream, SocketAddr, tokio::sync::OwnedSemaphorePermit);

async fn accept(listener: &TcpListener, slots: &Arc<Semaphore>) -> io::Result<Accepted> {
    let slot = Arc::clone(slots).acquire_owned().await.map_err(io::Error::other)?;
    let (stream, peer) = listener.accept().await?;
    Ok((stream, peer, slot))
}

async fn serve_connection(
    stream: TcpStream,
    peer: SocketAddr,
    router: Router,
    shutdown: CancellationToken,
    options: ServerOptions,
) {
    let _ = stream.set_nodelay(true); // only an optimization
    let _ = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(Duration::from_secs(180)));
    let exemption = StallExemption::default();
    let output = Output::new(stream);
    let send_file = SendFile::new(&output);
    let io = TokioIo::new(StallGuard::new(output, options.stall_limit, exemption.clone()));
    let first_request = CancellationToken::new();
    let handler = RequestHandler {
        router,
        peer,
        exemption,
        send_file,
        shutdown: shutdown.clone(),
        first_request: first_request.clone(),
        log_requests: options.log_requests,
        heartbeats: options.heartbeats,
    };
    let service = hyper::service::service_fn(move |request: Request<Incoming>| handler.clone().respond(request));
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(options.header_timeout);
    builder.http2().timer(TokioTimer::new()).keep_alive_interval(Some(Duration::from_secs(180)));
    let mut connection = pin!(builder.serve_connection_with_upgrades(io, service));
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = shutdown.cancelled() => {
            // The first request of a new connection may be on its way: closing now would lose it.
            let first = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, first_request.cancelled());
            tokio::select! {
                result = connection.as_mut() => result,
                _ = first => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            }
        }
    };
    if let Err(err) = result {
        debug!(%peer, err, "connection ended early");
    }
}

/// Handles the requests of one connection.
#[derive(Clone)]
struct RequestHandler {
    router: Router,
    peer: SocketAddr,
    exemption: StallExemption,
    send_file: SendFile,
    shutdown: CancellationToken,
    /// Cancelled when the connection's first request arrives.
    first_request: CancellationToken,
    log_requests: bool,
    heartbeats: &'static [&'static str],
}

impl RequestHandler {
    async fn respond(mut self, request: Request<Incoming>) -> Result<Response, std::convert::Infallible> {
        self.first_request.cancel();
        self.log_requests &= !self.heartbeats.contains(&request.uri().path());
        // A client that waits for `100 Continue` sends no body after a rejection, so there is nothing to drain.
        let expects_continue = request.headers().contains_key(header::EXPECT);
        let (parts, body) = request.into_parts();
        let (shared, rest) = share(body);
        let mut request = Request::from_parts(parts, Body::new(shared));
        request.extensions_mut().insert(ConnectInfo(self.peer));
        let own_connection = request.version() < Version::HTTP_2;
        request.extensions_mut().insert(if own_connection { self.send_file.clone() } else { SendFile::default() });
        let id = request
            .headers()
            .get(&REQUEST_ID)
            .cloned()
            .unwrap_or_else(|| HeaderValue::from_str(&uuid::Uuid::new_v4().to_string()).expect("a UUID is ASCII"));
        request.headers_mut().insert(REQUEST_ID, id.clone());
        let version = request.version();
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        let req_id = String::from_utf8_lossy(id.as_bytes()).into_owned();
        let span = tracing::info_span!("request", req_id, %method, path, client_ip = %self.peer.ip());
        let mut response = self.handle(request).instrument(span).await;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.exemption.grant();
            return Ok(response);
        }
        response.headers_mut().insert(REQUEST_ID, id);
        if self.shutdown.is_cancelled() && version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        if !expects_continue {
            rest.drain().await;
        }
        if is_event_stream(&response) {
            let shutdown = self.shutdown.cancelled_owned();
            response = response.map(|body| Body::from_stream(body.into_data_stream().take_until(shutdown)));
        }
        Ok(response)
    }

    async fn handle(&mut self, request: Request<Body>) -> Response {
        let start = Instant::now();
        self.log(|| debug!("request started"), || info!("request started"));
        let handled = std::panic::AssertUnwindSafe(self.router.call(request)).catch_unwind().await;
        let response = match handled {
            Ok(Ok(response)) => response,
            Err(_panic) => {
                error!("the request's handler panicked");
                Failure(ApiError::internal("the server failed on this request, its log says why")).into_response()
            }
        };
        let status = response.status().as_u16();
        let duration = start.elapsed();
        self.log(|| debug!(status, ?duration, "request completed"), || info!(status, ?duration, "request completed"));
        response
    }

    fn log(&self, quiet: impl FnOnce(), loud: impl FnOnce()) {
        if self.log_requests { loud() } else { quiet() }
    }
}

fn is_event_stream(response: &Response) -> bool {
    let kind = response.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    kind.is_some_and(|kind| kind.starts_with("text/event-stream"))
}
