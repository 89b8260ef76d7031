//! New connections to backends.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use flynn_tcp::MonitoredStream;
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tracing::debug;

use super::UploadBody;
use crate::local_executor::LocalExecutor;

/// Idle time before the kernel sends keep-alive probes. It drops the connection if they go unanswered for the same time
/// again, so that a request does not wait forever for a host that lost power.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEP_ALIVE_RETRIES: u32 = 3;
/// Maximum size of the headers of one HTTP/2 response, in bytes.
const MAX_HTTP2_HEADER_BYTES: u32 = 256 * 1024;
/// How much a backend may send on one HTTP/2 stream before the client has read it. The router holds that in memory for
/// each paused download, so it is no more than one read from an HTTP/1 backend.
const STREAM_WINDOW_BYTES: u32 = 128 * 1024;
/// The largest window of HTTP/2.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// Many clients share a connection. With at most this many, those that stop reading cannot use up its window.
const MAX_STREAMS: usize = (CONNECTION_WINDOW_BYTES / STREAM_WINDOW_BYTES) as usize;

/// Connects within `limit`.
pub(crate) async fn dial(address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    let connected = tokio::time::timeout(limit, flynn_tcp::connect(address)).await;
    let stream = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    let _ = stream.set_nodelay(true); // a failure only adds latency
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE_INTERVAL);
    let keep_alive =
        keep_alive.with_interval(KEEP_ALIVE_INTERVAL / KEEP_ALIVE_RETRIES).with_retries(KEEP_ALIVE_RETRIES);
    let _ = SockRef::from(&stream).set_tcp_keepalive(&keep_alive);
    Ok(stream)
}

/// Closes a long-lived connection whose backend acknowledges no data for 60 s. Keep-alive probes cover only idle ones.
pub(crate) fn monitored(stream: TcpStream) -> MonitoredStream {
    MonitoredStream::new(stream, KEEP_ALIVE_INTERVAL * 2)
}

/// The sending side of an HTTP/2 connection, and the backend's limit of concurrent streams.
pub(super) struct Http2Sender {
    pub(super) sender: http2::SendRequest<UploadBody>,
    pub(super) max_streams: Rc<Cell<usize>>,
}

/// Opens a cleartext HTTP/2 connection with prior knowledge. Sends no pings: gRPC servers treat them as an attack.
pub(super) async fn open_h2c(address: SocketAddr, limit: Duration) -> io::Result<Http2Sender> {
    let stream = TokioIo::new(monitored(dial(address, limit).await?));
    let mut builder = http2::Builder::new(LocalExecutor);
    builder.max_header_list_size(MAX_HTTP2_HEADER_BYTES);
    builder.initial_stream_window_size(STREAM_WINDOW_BYTES).initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    let (sender, mut connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
    let max_streams = Rc::new(Cell::new(connection.current_max_send_streams()));
    let max = Rc::clone(&max_streams);
    tokio::task::spawn_local(async move {
        let driven = std::future::poll_fn(|cx| {
            let end = Pin::new(&mut connection).poll(cx);
            // The backend sends the limit in its first SETTINGS frame and may change it later.
            max.set(connection.current_max_send_streams().min(MAX_STREAMS));
            end
        });
        if let Err(err) = driven.await {
            debug!(%address, %err, "connection to a backend ended early");
        }
    });
    Ok(Http2Sender { sender, max_streams })
}
