//! A connection to a backend, and one request on it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use socket2::SockRef;
use tokio::io::AsyncRead;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tracing::debug;

use super::head_codec::{HeadParser, ResponseHead};
use super::request_writer::RequestWriter;
use super::response_body::{Http1Body, Source};
use crate::backend::Pool;
use crate::backend::health::Backend;
use crate::backend::{SendError, UploadBody, dial};

/// Initial read size in bytes: enough for a head and a small body.
pub(super) const INITIAL_READ_SIZE: usize = 16 * 1024;
/// Reads of up to this many bytes are copied, so that they do not hold on to a whole buffer.
const MAX_COPIED_READ: usize = 2048;

thread_local! {
    static READ_BUFFER: RefCell<BytesMut> = RefCell::default();
}

/// An idle connection.
pub(crate) struct Connection(pub(super) TcpStream);

/// The pool that takes a connection back once its response is fully read.
pub(crate) struct PoolReturn {
    pub(crate) pool: Rc<Pool>,
    pub(crate) backend: Arc<Backend>,
}

/// How thoroughly a pooled connection is checked before it is reused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StaleCheck {
    /// Trusts the runtime's last readiness event. Free, but misses a close that has only just arrived.
    Cached,
    /// Always asks the kernel, which is worth a system call for a request that may not be retried. The pool also drops
    /// a connection that the backend may be about to close.
    Syscall,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr, limit: Duration) -> io::Result<Self> {
        dial(address, limit).await.map(Self)
    }

    /// Whether the backend has closed the connection or sent unexpected bytes.
    pub(crate) fn is_stale(&self, check: StaleCheck) -> bool {
        let is_readable = self.0.poll_read_ready(&mut Context::from_waker(Waker::noop())).is_ready();
        let peek = || SockRef::from(&self.0).peek(&mut [MaybeUninit::uninit()]);
        (is_readable || check == StaleCheck::Syscall)
            && !peek().is_err_and(|err| err.kind() == io::ErrorKind::WouldBlock)
    }

    /// Sends a request and waits for the response head. The request body is sent concurrently, also after the head
    /// arrives.
    pub(crate) async fn send(
        self,
        head: &Parts,
        body: UploadBody,
        pool_return: Option<PoolReturn>,
    ) -> Result<Response<Http1Body>, SendError> {
        let mut stream = self.0;
        let mut writer = RequestWriter::new(head, body);
        let mut parser = HeadParser::default();
        let response_head =
            poll_fn(|cx| poll_response_head(cx, &mut stream, &mut writer, &mut parser, &head.method)).await;
        let response_head = response_head.map_err(|err| match writer.is_unsent() {
            true => SendError::Unsent(err),
            false => SendError::Broken(err),
        })?;
        let ResponseHead { response, body, keep_alive, rest } = response_head;
        let is_tunnel = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let source = if writer.is_done() {
            Source::Stream(stream)
        } else if is_tunnel {
            let reason = "the backend switched protocols before the request was complete";
            return Err(SendError::Broken(io::Error::new(io::ErrorKind::InvalidData, reason)));
        } else {
            let (reads, writes) = stream.into_split();
            tokio::task::spawn_local(send_rest(writes, writer));
            Source::ReadHalf(reads)
        };
        let pool_return = pool_return.filter(|_| keep_alive && !is_tunnel);
        Ok(response.map(|()| Http1Body::new(source, body, rest, pool_return, is_tunnel)))
    }
}

/// Writes the request and reads the response until the response head is complete.
fn poll_response_head(
    cx: &mut Context<'_>,
    stream: &mut TcpStream,
    writer: &mut RequestWriter,
    parser: &mut HeadParser,
    method: &Method,
) -> Poll<io::Result<ResponseHead>> {
    // A backend may reject a request without reading all of it, so read its response even after a write error.
    let failed = match writer.poll(cx, stream) {
        Poll::Ready(Err(err)) if writer.is_unsent() => return Poll::Ready(Err(err)),
        Poll::Ready(sent) => sent.err(),
        Poll::Pending => None,
    };
    loop {
        let piece = match poll_read_bytes(cx, stream, |stream| stream, INITIAL_READ_SIZE) {
            Poll::Ready(Ok(piece)) => piece,
            Poll::Ready(Err(err)) => return Poll::Ready(Err(failed.unwrap_or(err))),
            // A write can fail before the runtime has noticed the response. A closed socket is sure to be reported as readable.
            Poll::Pending if failed.as_ref().is_some_and(is_closed_by_backend) => return Poll::Pending,
            Poll::Pending => return failed.map_or(Poll::Pending, |err| Poll::Ready(Err(err))),
        };
        if piece.is_empty() {
            let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "the backend closed the connection");
            return Poll::Ready(Err(failed.unwrap_or_else(closed)));
        }
        if let Some(response_head) = parser.feed(piece, method)? {
            return Poll::Ready(Ok(response_head));
        }
    }
}

/// Tells a closed socket from a client's aborted upload, after which the backend would keep waiting for the rest.
fn is_closed_by_backend(write_error: &io::Error) -> bool {
    matches!(write_error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
}

/// Reads up to `read_size` bytes; an empty result means EOF. Allocates only when the socket is readable.
pub(super) fn poll_read_bytes<S: AsyncRead + Unpin>(
    cx: &mut Context<'_>,
    stream: &mut S,
    socket: fn(&S) -> &TcpStream,
    read_size: usize,
) -> Poll<io::Result<Bytes>> {
    ready!(socket(stream).poll_read_ready(cx))?;
    READ_BUFFER.with_borrow_mut(|buffer| {
        // The last buffer is still in the processor's cache, but is free only if its bytes were sent.
        buffer.clear();
        if !buffer.try_reclaim(read_size) {
            *buffer = BytesMut::with_capacity(read_size);
        }

        let count = ready!(tokio_util::io::poll_read_buf(Pin::new(stream), cx, &mut buffer.limit(read_size)))?;
        Poll::Ready(Ok(if count <= MAX_COPIED_READ { Bytes::copy_from_slice(buffer) } else { buffer.split().freeze() }))
    })
}

/// Sends the rest of a request whose response has started. The client may be slow or disconnect; the backend sees a
/// disconnect as an early EOF.
async fn send_rest(mut stream: OwnedWriteHalf, mut writer: RequestWriter) {
    match poll_fn(|cx| writer.poll(cx, &mut stream)).await {
        // Some backends treat a half-close as a cancelled request.
        Ok(()) => stream.forget(),
        Err(err) => debug!(%err, "the rest of a request was not sent"),
    }
}
