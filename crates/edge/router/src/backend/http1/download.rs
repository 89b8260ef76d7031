//! Streams a response body from a backend, then returns the connection to the pool.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncReadExt as _, Chain, Join};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use super::connection::{Connection, PoolReturn, SPACE, poll_piece};
use super::decode::{Decoded, Decoder};

const MOST_SPACE: usize = 128 * 1024;

/// The socket that a response is read from.
pub(super) enum Source {
    Whole(TcpStream),
    /// The request is still being sent.
    Half(OwnedReadHalf),
}

/// A connection that was upgraded from HTTP to another protocol.
pub(crate) type Tunnel = Join<Chain<Cursor<Bytes>, OwnedReadHalf>, OwnedWriteHalf>;

/// The body of a response.
pub(crate) struct Download {
    /// `None` when nothing more is read from it.
    source: Option<Source>,
    /// `None` if the connection closes after this response.
    home: Option<PoolReturn>,
    /// Bytes that were read but not yet forwarded.
    came: Bytes,
    decoder: Decoder,
    /// Doubles whenever a read fills the buffer.
    space: usize,
    /// An error that the next poll returns.
    failure: Option<io::Error>,
}

impl Download {
    pub(super) fn new(
        source: Source,
        decoder: Decoder,
        came: Bytes,
        home: Option<PoolReturn>,
        is_tunnel: bool,
    ) -> Self {
        let mut this = Self { source: Some(source), home, came, decoder, space: SPACE, failure: None };
        if !is_tunnel {
            this.leave_when_over();
        }
        this
    }

    /// Returns both directions of an upgraded connection. The body must have been created with `is_tunnel`.
    pub(crate) fn into_tunnel(self) -> Option<Tunnel> {
        let Some(Source::Whole(stream)) = self.source else { return None };
        let (reads, writes) = stream.into_split();
        Some(tokio::io::join(Cursor::new(self.came).chain(reads), writes))
    }

    /// Releases the connection once the body is complete, into the pool if it is reusable.
    fn leave_when_over(&mut self) {
        if self.decoder.is_over()
            && let (Some(Source::Whole(stream)), Some(home), true) =
                (self.source.take(), self.home.take(), self.came.is_empty())
        {
            home.pool.put(home.backend, Connection(stream));
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Frame<Bytes>>>> {
        loop {
            let frame = match self.decoder.decode(&mut self.came)? {
                Decoded::More => {
                    self.came = ready!(self.poll_more(cx))?;
                    if self.came.len() >= self.space {
                        self.space = (self.space * 2).min(MOST_SPACE);
                    }
                    if self.came.is_empty() {
                        self.decoder.closed()?;
                    }
                    continue;
                }
                Decoded::Data(data) => Some(Frame::data(data)),
                Decoded::Trailers(fields) => Some(Frame::trailers(fields)),
                Decoded::End => None,
            };
            self.leave_when_over();
            return Poll::Ready(Ok(frame));
        }
    }

    fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        match &mut self.source {
            Some(Source::Whole(stream)) => poll_piece(cx, stream, |stream| stream, self.space),
            Some(Source::Half(stream)) => poll_piece(cx, stream, AsRef::as_ref, self.space),
            None => Poll::Ready(Ok(Bytes::new())),
        }
    }
}

impl Body for Download {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        if let Some(failure) = this.failure.take() {
            return Poll::Ready(Some(Err(failure)));
        }
        match ready!(this.poll_next(cx)) {
            Ok(frame) => Poll::Ready(frame.map(Ok)),
            Err(err) => {
                // Yield once so that earlier data is flushed: hyper drops unwritten data when it sees an error.
                this.failure = Some(err);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.decoder.is_over()
    }

    fn size_hint(&self) -> SizeHint {
        match self.decoder {
            Decoder::Over => SizeHint::with_exact(0),
            Decoder::Length(left) => SizeHint::with_exact(left),
            Decoder::Chunked { .. } | Decoder::UntilClose => SizeHint::default(),
        }
    }
}
