//! Zero-copy responses from files.
//!
//! hyper sends bodies from memory. For each part of a file it gets a placeholder of the same length, and [`Output`], to
//! which it writes, sends the file's bytes instead (sendfile(2)). Placeholders are recognized by their offset in the
//! connection's output. To learn its own offset, a body waits until all earlier output is written.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt as _;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker, ready};

use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures_util::{FutureExt as _, Stream, TryStreamExt as _};
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// A piece of a body.
#[derive(Clone, Debug)]
pub enum Piece {
    Bytes(Bytes),
    File(FilePart),
}

/// A range of a file. It must exist and stay unchanged until it is sent.
#[derive(Clone, Debug)]
pub struct FilePart {
    pub file: Arc<File>,
    pub offset: u64,
    /// At most [`FilePart::MAX`]. Sending blocks the thread on data that is not in the page cache.
    pub length: usize,
}

/// A request extension that sends parts of files over the request's connection. For HTTP/2, where requests share a
/// connection, it reads them into memory.
#[derive(Clone, Debug, Default)]
pub struct SendFile(Option<Connection>);

type Connection = Arc<Mutex<SendState>>;

#[derive(Debug, Default)]
struct SendState {
    /// Bytes that the connection has sent.
    position: u64,
    /// Pending parts with their offsets in the output, in order.
    parts: VecDeque<(u64, FilePart)>,
    /// A body that waits until all earlier output is written.
    waiting: Option<Waker>,
    /// The offset of that body, set when it is woken.
    start: Option<u64>,
}

/// A body whose length is known.
struct KnownLength {
    pieces: BodyDataStream,
    remaining: u64,
}

/// A connection as hyper writes to it.
#[derive(Debug)]
pub(crate) struct Output {
    stream: TcpStream,
    state: Connection,
}

/// Uses no physical memory, because its pages are never touched.
static PLACEHOLDER: LazyLock<Bytes> = LazyLock::new(|| vec![0; FilePart::MAX].into());

impl FilePart {
    pub const MAX: usize = 1 << 20;
}

impl SendFile {
    /// Only for HTTP/1, which writes a body of known length to the connection unchanged.
    pub(crate) fn new(output: &Output) -> Self {
        Self(Some(Arc::clone(&output.state)))
    }

    /// Returns a response body. The pieces must total `length` bytes.
    pub fn body<E: Into<axum::BoxError> + Send + 'static>(
        &self,
        length: u64,
        pieces: impl Stream<Item = Result<Piece, E>> + Send + 'static,
    ) -> Body {
        let pieces = pieces.map_err(Into::into);
        let body = match self.0.clone() {
            Some(connection) => Body::from_stream(with_placeholders(connection, pieces)),
            None => Body::from_stream(pieces.and_then(async |piece| Ok(piece.read()?))),
        };
        Body::new(KnownLength { pieces: body.into_data_stream(), remaining: length })
    }
}

impl Piece {
    /// Returns the length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(part) => part.length,
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn read(self) -> io::Result<Bytes> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            Self::File(FilePart { file, offset, length }) => {
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, offset)?;
                Ok(bytes.into())
            }
        }
    }
}

/// Replaces parts of files with placeholders and records their offsets.
fn with_placeholders<E>(
    connection: Connection,
    pieces: impl Stream<Item = Result<Piece, E>>,
) -> impl Stream<Item = Result<Bytes, E>> {
    let offset = wait_for_offset(Arc::clone(&connection));
    let placeholder = move |mut position| {
        pieces.map_ok(move |piece| {
            let bytes = match piece {
                Piece::Bytes(bytes) => bytes,
                Piece::File(part) => {
                    let placeholder = PLACEHOLDER.slice(..part.length);
                    if part.length > 0 {
                        connection.lock().parts.push_back((position, part));
                    }
                    placeholder
                }
            };
            position += bytes.len() as u64;
            bytes
        })
    };
    offset.map(placeholder).flatten_stream()
}

/// Waits until all earlier output is written, and returns the offset at which the body starts.
async fn wait_for_offset(connection: Connection) -> u64 {
    std::future::poll_fn(|cx| {
        let mut state = connection.lock();
        if let Some(start) = state.start.take() {
            return Poll::Ready(start);
        }
        state.waiting = Some(cx.waker().clone());
        Poll::Pending
    })
    .await
}

impl http_body::Body for KnownLength {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let piece = ready!(Pin::new(&mut self.pieces).poll_next(cx));
        if let Some(Ok(piece)) = &piece {
            self.remaining = self.remaining.saturating_sub(piece.len() as u64);
        }
        Poll::Ready(piece.map(|piece| piece.map(Frame::data)))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining)
    }
}

impl Output {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self { stream, state: Connection::default() }
    }
}

impl AsyncRead for Output {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Output {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let Self { stream, state } = &mut *self;
        let SendState { position, parts, .. } = &mut *state.lock();
        let written = match parts.front_mut() {
            Some((start, part)) if start <= position && !buf.is_empty() => {
                let sent = ready!(send(stream, cx, part, buf.len()))?;
                if part.length == 0 {
                    parts.pop_front();
                }
                sent
            }
            due => {
                let room = due.map_or(u64::MAX, |(start, _)| start.saturating_sub(*position));
                let end = usize::try_from(room).unwrap_or(usize::MAX).min(buf.len());
                ready!(Pin::new(stream).poll_write(cx, &buf[..end]))?
            }
        };
        *position += written as u64;
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, state } = &mut *self;
        let mut state = state.lock();
        if !state.parts.is_empty() {
            drop(state);
            return self.poll_write(cx, bufs.iter().find(|buf| !buf.is_empty()).map_or(&[], |buf| buf));
        }
        let written = ready!(Pin::new(stream).poll_write_vectored(cx, bufs))?;
        state.position += written as u64;
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        // hyper flushes when it has written all that it has.
        if let Some(body) = state.waiting.take() {
            state.start = Some(state.position);
            body.wake();
        }
        drop(state);
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Sends up to `length` bytes of a part and advances it.
fn send(stream: &TcpStream, cx: &mut Context<'_>, part: &mut FilePart, length: usize) -> Poll<io::Result<usize>> {
    loop {
        ready!(stream.poll_write_ready(cx))?;
        let sent = stream.try_io(Interest::WRITABLE, || {
            Ok(rustix::fs::sendfile(stream, &part.file, Some(&mut part.offset), length.min(part.length))?)
        });
        match sent {
            Ok(0) => return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the file is shorter now"))),
            Ok(sent) => {
                part.length -= sent;
                return Poll::Ready(Ok(sent));
            }
            // The socket is full, or a signal interrupted the call.
            Err(err) if matches!(err.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Err(err) => return Poll::Ready(Err(err)),
        }
    }
}
