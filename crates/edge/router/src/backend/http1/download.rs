//! A response's body on its way from its backend.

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

/// Most bytes read at once.
const MOST_SPACE: usize = 128 * 1024;

/// Where a response comes from.
pub(super) enum Source {
    Whole(TcpStream),
    /// The request is still being sent.
    Half(OwnedReadHalf),
}

/// A connection that has left HTTP.
pub(crate) type Tunnel = Join<Chain<Cursor<Bytes>, OwnedReadHalf>, OwnedWriteHalf>;

/// The body of a response.
pub(crate) struct Download {
    /// `None` when nothing more is read from it.
    source: Option<Source>,
    /// `None` when the connection ends with this response.
    home: Option<PoolReturn>,
    /// What has come and was not passed on.
    came: Bytes,
    decoder: Decoder,
    /// Bytes to read at once: more while they all come.
    space: usize,
    /// Why there is no more of it, not told yet.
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

    /// Both ways of a connection whose response has switched to another protocol, for which this was made.
    pub(crate) fn into_tunnel(self) -> Option<Tunnel> {
        let Some(Source::Whole(stream)) = self.source else { return None };
        let (reads, writes) = stream.into_split();
        Some(tokio::io::join(Cursor::new(self.came).chain(reads), writes))
    }

    /// Lets go of the connection once the body is over.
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
                // A moment for what came before it: who hears of a failure drops what is not written yet.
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
