//! A connection to a backend, and one request on it.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use socket2::SockRef;
use tokio::io::AsyncRead;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tracing::debug;

use super::download::{Download, Source};
use super::head::{Answer, Reader};
use super::sending::Sending;
use crate::backend::Pool;
use crate::backend::{NoAnswer, UploadBody, dial};
use crate::service::Backend;

/// Initial read size in bytes: enough for a head and a small body.
pub(super) const SPACE: usize = 16 * 1024;

/// An idle connection.
pub(crate) struct Connection(pub(super) TcpStream);

/// The pool that takes a connection back once its response is fully read.
pub(crate) struct PoolReturn {
    pub(crate) pool: Rc<Pool>,
    pub(crate) backend: Arc<Backend>,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr, limit: Duration) -> io::Result<Self> {
        dial(address, limit).await.map(Self)
    }

    /// Whether the backend has closed the connection or sent unexpected bytes.
    pub(crate) fn is_stale(&self, force_peek: bool) -> bool {
        let is_told = self.0.poll_read_ready(&mut Context::from_waker(Waker::noop())).is_ready();
        let peek = || SockRef::from(&self.0).peek(&mut [MaybeUninit::uninit()]);
        (is_told || force_peek) && !peek().is_err_and(|err| err.kind() == io::ErrorKind::WouldBlock)
    }

    /// Sends a request and waits for the response head. The request body is sent concurrently, also after the head
    /// arrives.
    pub(crate) async fn send(
        self,
        head: &Parts,
        body: UploadBody,
        home: Option<PoolReturn>,
    ) -> Result<Response<Download>, NoAnswer> {
        let (mut stream, mut sending, mut reader) = (self.0, Sending::new(head, body), Reader::default());
        let answer = poll_fn(|cx| poll_answer(cx, &mut stream, &mut sending, &mut reader, &head.method)).await;
        let answer = answer.map_err(|err| match sending.is_unsent() {
            true => NoAnswer::Unsent(err),
            false => NoAnswer::Broken(err),
        })?;
        let Answer { response, body, goes_on, rest } = answer;
        let is_tunnel = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let source = if sending.is_over() {
            Source::Whole(stream)
        } else if is_tunnel {
            let reason = "the backend changes the protocol within the request";
            return Err(NoAnswer::Broken(io::Error::new(io::ErrorKind::InvalidData, reason)));
        } else {
            let (reads, writes) = stream.into_split();
            tokio::task::spawn_local(send_rest(writes, sending));
            Source::Half(reads)
        };
        let home = home.filter(|_| goes_on && !is_tunnel);
        Ok(response.map(|()| Download::new(source, body, rest, home, is_tunnel)))
    }
}

/// Writes the request and reads the response until the response head is complete.
fn poll_answer(
    cx: &mut Context<'_>,
    stream: &mut TcpStream,
    sending: &mut Sending,
    reader: &mut Reader,
    method: &Method,
) -> Poll<io::Result<Answer>> {
    // A backend may reject a request without reading all of it, so read its response even after a write error.
    let failed = match sending.poll(cx, stream) {
        Poll::Ready(Err(err)) if sending.is_unsent() => return Poll::Ready(Err(err)),
        Poll::Ready(sent) => sent.err(),
        Poll::Pending => None,
    };
    loop {
        let piece = match poll_piece(cx, stream, |stream| stream, SPACE) {
            Poll::Ready(Ok(piece)) => piece,
            Poll::Ready(Err(err)) => return Poll::Ready(Err(failed.unwrap_or(err))),
            Poll::Pending => return failed.map_or(Poll::Pending, |err| Poll::Ready(Err(err))),
        };
        if piece.is_empty() {
            let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "the backend closed the connection");
            return Poll::Ready(Err(failed.unwrap_or_else(closed)));
        }
        if let Some(answer) = reader.feed(piece, method)? {
            return Poll::Ready(Ok(answer));
        }
    }
}

/// Reads up to `read_size` bytes; an empty result means EOF. Allocates only when the socket is readable.
pub(super) fn poll_piece<S: AsyncRead + Unpin>(
    cx: &mut Context<'_>,
    stream: &mut S,
    socket: fn(&S) -> &TcpStream,
    space: usize,
) -> Poll<io::Result<Bytes>> {
    ready!(socket(stream).poll_read_ready(cx))?;
    let mut piece = BytesMut::with_capacity(space);
    ready!(tokio_util::io::poll_read_buf(Pin::new(stream), cx, &mut piece))?;
    Poll::Ready(Ok(piece.freeze()))
}

/// Sends the rest of a request whose response has started. The client may be slow or disconnect; the backend sees a
/// disconnect as an early EOF.
async fn send_rest(mut stream: OwnedWriteHalf, mut sending: Sending) {
    match poll_fn(|cx| sending.poll(cx, &mut stream)).await {
        // Some backends treat a half-close as a cancelled request.
        Ok(()) => stream.forget(),
        Err(err) => debug!(%err, "the rest of a request was not sent"),
    }
}
