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

/// Bytes read at once at first: a head and a small body.
pub(super) const SPACE: usize = 16 * 1024;

/// A connection without a request.
pub(crate) struct Connection(pub(super) TcpStream);

/// Where a connection goes when its response was read to the end.
pub(crate) struct PoolReturn {
    pub(crate) pool: Rc<Pool>,
    pub(crate) backend: Arc<Backend>,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr, limit: Duration) -> io::Result<Self> {
        dial(address, limit).await.map(Self)
    }

    /// Whether its backend has left it, or has said what nobody asked for. `force_peek`: also when that happened in this moment,
    /// which costs a system call.
    pub(crate) fn is_stale(&self, force_peek: bool) -> bool {
        let is_told = self.0.poll_read_ready(&mut Context::from_waker(Waker::noop())).is_ready();
        let peek = || SockRef::from(&self.0).peek(&mut [MaybeUninit::uninit()]);
        (is_told || force_peek) && !peek().is_err_and(|err| err.kind() == io::ErrorKind::WouldBlock)
    }

    /// Sends a request and waits for the head of its response. The rest of the request is sent meanwhile, and after that as
    /// well.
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

/// Polls both ways until the head of the response is there.
fn poll_answer(
    cx: &mut Context<'_>,
    stream: &mut TcpStream,
    sending: &mut Sending,
    reader: &mut Reader,
    method: &Method,
) -> Poll<io::Result<Answer>> {
    // A backend may refuse a request without reading all of it, and what it said is there to be read.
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

/// Reads what is there, up to `space` bytes; nothing at the end. While nothing is there it holds no memory.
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

/// Sends what is left of a request whose response has begun. Its client may take its time, and may leave, of which the
/// backend learns by the connection's early end.
async fn send_rest(mut stream: OwnedWriteHalf, mut sending: Sending) {
    match poll_fn(|cx| sending.poll(cx, &mut stream)).await {
        // The end of this direction would tell some backends that nobody waits for the rest of the response.
        Ok(()) => stream.forget(),
        Err(err) => debug!(%err, "the rest of a request was not sent"),
    }
}
