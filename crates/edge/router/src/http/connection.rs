//! One client's connection, HTTP/1 or HTTP/2.

use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tracing::debug;

use crate::guard::{Connection, ConnectionState, GuardedHttp1, GuardedHttp2, MAX_HEAD};
use crate::http::connection_context::{ConnectionContext, Origin};
use crate::http::handler::handle_request;
use crate::http::stalled_streams::StalledStreamMonitor;
use crate::local_executor::LocalExecutor;
use crate::worker_context::Worker;

/// How long an idle HTTP/2 client may take to close after GOAWAY.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum concurrent streams of one HTTP/2 connection.
const MAX_STREAMS: u32 = 250;

/// Maximum header size of one HTTP/2 request in bytes. Lower than for HTTP/1, because a connection carries many.
const MAX_HTTP2_HEADER_BYTES: u32 = 128 * 1024;

/// Serves a connection until it closes.
pub(crate) async fn serve<S>(worker: &Rc<Worker>, stream: S, origin: Rc<Origin>, http2: bool)
where
    S: Connection + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let connection_state = ConnectionState::new();
    let (limits, metrics) = (&worker.shared.settings.limits, &worker.shared.metrics);
    let stall_monitor =
        http2.then(|| StalledStreamMonitor::new(limits.write_timeout, metrics.client_aborts.slow_response.clone()));
    let context = Rc::new(ConnectionContext {
        worker: Rc::clone(worker),
        origin,
        connection_state: Arc::clone(&connection_state),
        stall_monitor: stall_monitor.clone(),
    });
    let service = service_fn(move |request: Request<Incoming>| {
        let context = Rc::clone(&context);
        // hyper moves the future several times, and it has some kilobytes.
        Box::pin(async move { Ok::<_, Infallible>(handle_request(&context, request).await) })
    });
    let (limits, draining) = (&worker.shared.settings.limits, &worker.shared.draining);
    let result = if let Some(stall_monitor) = stall_monitor {
        let mut builder = server::conn::http2::Builder::new(LocalExecutor);
        builder.timer(TokioTimer::new()).max_concurrent_streams(MAX_STREAMS);
        builder.max_header_list_size(MAX_HTTP2_HEADER_BYTES);
        builder.keep_alive_interval(Some(limits.idle)).keep_alive_timeout(limits.request_head);
        let guarded = GuardedHttp2::new(stream, limits, metrics.client_aborts.clone());
        let connection = builder.serve_connection(TokioIo::new(guarded), service);
        let mut connection = pin!(connection);
        let idle = async {
            connection_state.wait_until_idle_for(limits.request_head, limits.idle).await;
            if connection_state.requests() == 0 {
                metrics.client_aborts.slow_head.inc();
            }
        };
        tokio::select! {
            result = connection.as_mut() => result,
            () = when_woken(stall_monitor.run(&connection_state)) => return,
            // No request is lost: the client gets two GOAWAYs, and requests sent before the second are served (RFC 9113
            // section 6.8).
            () = when_woken(async { tokio::select! { () = draining.cancelled() => {}, () = idle => {} } }) => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    result = run_until_force_close(worker, connection) => result,
                    () = wait_for_goaway_timeout(&connection_state) => return,
                }
            }
        }
    } else {
        let guarded = GuardedHttp1::new(stream, connection_state, limits.clone(), metrics.client_aborts.clone());
        let mut builder = server::conn::http1::Builder::new();
        builder.max_buf_size(MAX_HEAD + 64 * 1024);
        let connection = builder.serve_connection(TokioIo::new(guarded), service).with_upgrades();
        let mut connection = pin!(connection);
        tokio::select! {
            result = connection.as_mut() => result,
            () = when_woken(worker.shared.wait_until_idle_grace_expires()) => {
                connection.as_mut().graceful_shutdown();
                run_until_force_close(worker, connection).await
            }
        }
    };
    if let Err(err) = result {
        debug!(%err, "connection of a client ended early");
    }
}

/// Polls a rare event only when it wakes the task itself. Each poll of a cancellation token takes a lock that all workers share.
async fn when_woken(event: impl Future<Output = ()>) {
    FuturesUnordered::from_iter([event]).next().await;
}

/// Waits until there are no requests and the client was given time to close.
async fn wait_for_goaway_timeout(connection_state: &ConnectionState) {
    loop {
        tokio::time::sleep(GOAWAY_TIMEOUT).await;
        if connection_state.is_idle() {
            return;
        }
    }
}

/// Drives the connection until it closes or the drain times out.
async fn run_until_force_close(
    worker: &Worker,
    connection: impl Future<Output = hyper::Result<()>>,
) -> hyper::Result<()> {
    worker.shared.force_close.run_until_cancelled(connection).await.unwrap_or(Ok(()))
}
