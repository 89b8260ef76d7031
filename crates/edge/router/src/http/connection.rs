//! One client's connection, HTTP/1 or HTTP/2.

use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tracing::debug;

use crate::context::Worker;
use crate::executor::LocalExecutor;
use crate::guard::{Connection, ConnectionState, Guarded, GuardedHttp2, MAX_HEAD};
use crate::http::context::{ConnectionContext, Origin};
use crate::http::handler::answer;
use crate::http::stalls::Stalls;

/// How long an idle HTTP/2 client may take to close after GOAWAY.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum concurrent streams of one HTTP/2 connection.
const MAX_STREAMS: u32 = 250;

/// Maximum header size of one HTTP/2 request in bytes. Lower than for HTTP/1, because a connection carries many.
const MAX_HTTP2_FIELDS: u32 = 128 * 1024;

/// Serves a connection until it closes.
pub(crate) async fn serve<S>(worker: &Rc<Worker>, stream: S, origin: Rc<Origin>, http2: bool)
where
    S: Connection + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let connection_state = ConnectionState::new();
    let (limits, metrics) = (&worker.shared.settings.limits, &worker.shared.metrics);
    let stalls = http2.then(|| Stalls::new(limits.response_pause, metrics.clients_ended.slow_response.clone()));
    let context = Rc::new(ConnectionContext {
        worker: Rc::clone(worker),
        origin,
        connection_state: Arc::clone(&connection_state),
        stalls: stalls.clone(),
    });
    let service = service_fn(move |request: Request<Incoming>| {
        let context = Rc::clone(&context);
        async move { Ok::<_, Infallible>(answer(&context, request).await) }
    });
    let (limits, draining) = (&worker.shared.settings.limits, &worker.shared.draining);
    let ended = if let Some(stalls) = stalls {
        let mut builder = server::conn::http2::Builder::new(LocalExecutor);
        builder.timer(TokioTimer::new()).max_concurrent_streams(MAX_STREAMS);
        builder.max_header_list_size(MAX_HTTP2_FIELDS);
        builder.keep_alive_interval(Some(limits.idle)).keep_alive_timeout(limits.request_head);
        let guarded = GuardedHttp2::new(stream, limits, metrics.clients_ended.clone());
        let connection = builder.serve_connection(TokioIo::new(guarded), service);
        let mut connection = pin!(connection);
        let idle = async {
            connection_state.idle_for(limits.request_head, limits.idle).await;
            if connection_state.requests() == 0 {
                metrics.clients_ended.slow_head.inc();
            }
        };
        tokio::select! {
            ended = connection.as_mut() => ended,
            () = stalls.mind(&connection_state) => return,
            // No request is lost: the client gets two GOAWAYs, and requests sent before the second are served (RFC 9113
            // section 6.8).
            () = async { tokio::select! { () = draining.cancelled() => {}, () = idle => {} } } => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    ended = cut_off(worker, connection) => ended,
                    () = unanswered(&connection_state) => return,
                }
            }
        }
    } else {
        let guarded = Guarded::new(stream, connection_state, limits.clone(), metrics.clients_ended.clone());
        let mut builder = server::conn::http1::Builder::new();
        builder.max_buf_size(MAX_HEAD + 64 * 1024);
        let connection = builder.serve_connection(TokioIo::new(guarded), service).with_upgrades();
        let mut connection = pin!(connection);
        tokio::select! {
            ended = connection.as_mut() => ended,
            () = worker.shared.idle_are_closed() => {
                connection.as_mut().graceful_shutdown();
                cut_off(worker, connection).await
            }
        }
    };
    if let Err(err) = ended {
        debug!(%err, "connection of a client ended early");
    }
}

/// Waits until there are no requests and the client was given time to close.
async fn unanswered(connection_state: &ConnectionState) {
    loop {
        tokio::time::sleep(GOAWAY_TIMEOUT).await;
        if connection_state.is_idle() {
            return;
        }
    }
}

/// Drives the connection until it closes or the drain times out.
async fn cut_off(worker: &Worker, connection: impl Future<Output = hyper::Result<()>>) -> hyper::Result<()> {
    worker.shared.cut_off.run_until_cancelled(connection).await.unwrap_or(Ok(()))
}
