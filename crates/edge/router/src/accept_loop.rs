//! Accepts client connections and handles what precedes HTTP: the PROXY header, connection limits and TLS.

use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use rustls::server::ProducesTickets;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OwnedSemaphorePermit;
use tracing::{debug, warn};

use crate::headers::{Forwarded, ForwardedPolicy};
use crate::http::{Origin, serve};
use crate::proxy_protocol_stream::read_proxy_header;
use crate::table::DEFAULT_PORTS;
use crate::tls::{Acceptor, handshake};
use crate::watchdog::Activity;
use crate::worker_context::Worker;

/// Idle time before the kernel sends keep-alive probes.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(180);

/// A port that the router listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Port {
    pub(crate) number: u16,
    pub(crate) tls: bool,
    pub(crate) default: bool,
}

impl Port {
    /// Returns the port under which the routing table stores this port's routes.
    pub(crate) fn key(self) -> u16 {
        if self.default { DEFAULT_PORTS } else { self.number }
    }
}

/// Accepts connections until the router drains, then empties the accept queue, which the kernel would otherwise reset.
/// After a handover, queued connections are left to the new process.
pub(crate) async fn accept_all<F>(worker: &Worker, listener: StdListener, port: u16, client: impl Fn(ClientSocket) -> F)
where
    F: Future<Output = ()> + 'static,
{
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(err) => return warn!(%err, port, "cannot listen"),
    };
    let shared = &worker.shared;
    // The drain is checked inside each attempt: one failed accept must not abandon the rest of the queue.
    let next_connection = || async {
        tokio::select! {
            biased;
            () = shared.wait_until_handed_over() => Ok(None),
            accepted = accept(worker, &listener) => accepted.map(Some),
            () = shared.draining.cancelled() => Ok(None),
        }
    };
    while let Some(accepted) = flynn_tasks::accept(port, next_connection).await {
        worker.heartbeat.set_activity(Activity::Accepting);
        drop(tokio::task::spawn_local(worker.tasks.track_future(client(accepted))));
    }
}

/// A client's connection, whose slot is free again when this is dropped.
pub(crate) struct ClientSocket {
    pub(crate) stream: TcpStream,
    pub(crate) peer: SocketAddr,
    _slot: OwnedSemaphorePermit,
}

async fn accept(worker: &Worker, listener: &TcpListener) -> io::Result<ClientSocket> {
    let slot = Arc::clone(&worker.slots).acquire_owned().await.map_err(io::Error::other)?;
    let (stream, peer) = listener.accept().await?;
    let _ = stream.set_nodelay(true); // a failure only adds latency
    let _ = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE_INTERVAL));
    Ok(ClientSocket { stream, peer, _slot: slot })
}

/// Serves the clients of an HTTP or HTTPS port.
pub(crate) async fn serve_port(
    worker: Rc<Worker>,
    listener: StdListener,
    port: Port,
    tickets: Arc<dyn ProducesTickets>,
) {
    let acceptor = port.tls.then(|| Acceptor::new(Arc::clone(&worker.shared), port.key(), tickets));
    accept_all(&worker, listener, port.number, |accepted| {
        serve_client(Rc::clone(&worker), accepted, port, acceptor.clone())
    })
    .await;
}

/// Serves one client connection and counts it in the metrics.
async fn serve_client(worker: Rc<Worker>, accepted: ClientSocket, port: Port, acceptor: Option<Acceptor>) {
    let ClientSocket { stream, peer, _slot } = accepted;
    let metrics = worker.shared.metrics.clone();
    metrics.connections.inc();
    if let Err(err) = negotiate_and_serve(&worker, stream, peer, port, acceptor).await {
        debug!(%peer, port.number, %err, "connection ended before a request");
    }
    metrics.connections.dec();
}

/// Reads the PROXY header, performs the TLS handshake, then serves HTTP.
async fn negotiate_and_serve(
    worker: &Rc<Worker>,
    stream: TcpStream,
    peer: SocketAddr,
    port: Port,
    acceptor: Option<Acceptor>,
) -> io::Result<()> {
    let limits = &worker.shared.settings.limits;
    let settings = &worker.shared.settings;
    // A header from an untrusted peer stays in the stream and fails as invalid HTTP or TLS.
    let may_have_header = settings.proxy_protocol && settings.is_trusted(peer.ip()).unwrap_or(true);
    let (source, stream) = match may_have_header {
        true => with_timeout(limits.proxy_header, read_proxy_header(stream)).await?,
        false => (None, stream.into()),
    };
    let peer = source.unwrap_or(peer);
    let trusted = settings.is_trusted(peer.ip());
    let _permit = match (limits.connections_per_client, trusted) {
        (None, _) | (_, Some(true)) => None,
        (Some(max), _) => Some(worker.shared.limiter.acquire(peer.ip(), max).ok_or_else(|| {
            worker.shared.metrics.client_aborts.too_many_connections.inc();
            io::Error::other("the client has too many connections")
        })?),
    };
    let policy = match trusted {
        None => ForwardedPolicy::Append,
        Some(true) => ForwardedPolicy::Trust,
        Some(false) => ForwardedPolicy::Replace,
    };
    let origin = Rc::new(Origin {
        via: via(peer, port, policy),
        peer,
        port_key: port.key(),
        is_from_proxy_header: source.is_some(),
    });
    let Some(acceptor) = acceptor else {
        serve(worker, stream, origin, false).await;
        return Ok(());
    };
    worker.heartbeat.set_activity(Activity::Handshake);
    let result = with_timeout(limits.tls_handshake, handshake(&acceptor, stream)).await;
    if result.is_err() {
        worker.shared.metrics.handshakes_failed.inc();
    }
    let stream = result?;
    let http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    serve(worker, stream, origin, http2).await;
    Ok(())
}

async fn with_timeout<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(limit, work).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

fn via(peer: SocketAddr, port: Port, policy: ForwardedPolicy) -> Forwarded {
    // IPv4 clients of a dual-stack socket have mapped addresses.
    let client = peer.ip().to_canonical().to_string();
    Forwarded {
        client: HeaderValue::from_str(&client).expect("an address is a header value"),
        proto: HeaderValue::from_static(if port.tls { "https" } else { "http" }),
        port: HeaderValue::from(port.number),
        policy,
    }
}
