//! Streams a response body from a backend, then returns the connection to the pool.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flynn_tcp::MonitoredStream;
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncReadExt as _, Chain, Join, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;

use super::body_decoder::{Decoded, Decoder};
use super::connection::{Connection, INITIAL_READ_SIZE, PoolReturn, poll_read_bytes};
use crate::backend::monitored;

const MAX_READ_SIZE: usize = 128 * 1024;

/// The socket that a response is read from.
pub(super) enum Source {
    Stream(TcpStream),
    /// The request is still being sent.
    ReadHalf(OwnedReadHalf),
}

/// A connection that was upgraded from HTTP to another protocol.
pub(crate) type Tunnel = Join<Chain<Cursor<Bytes>, ReadHalf<MonitoredStream>>, WriteHalf<MonitoredStream>>;

/// The body of a response.
pub(crate) struct Http1Body {
    /// `None` when nothing more is read from it.
    source: Option<Source>,
    /// `None` if the connection closes after this response.
    pool_return: Option<PoolReturn>,
    /// Bytes that were read but not yet forwarded.
    input: Bytes,
    decoder: Decoder,
    /// Doubles whenever a read fills the buffer.
    read_size: usize,
    /// An error that the next poll returns.
    failure: Option<io::Error>,
}

impl Http1Body {
    pub(super) fn new(
        source: Source,
        decoder: Decoder,
        input: Bytes,
        pool_return: Option<PoolReturn>,
        is_tunnel: bool,
    ) -> Self {
        let mut this =
            Self { source: Some(source), pool_return, input, decoder, read_size: INITIAL_READ_SIZE, failure: None };
        if !is_tunnel {
            this.release_if_done();
        }
        this
    }

    /// Returns both directions of an upgraded connection. The body must have been created with `is_tunnel`.
    pub(crate) fn into_tunnel(self) -> Option<Tunnel> {
        let Some(Source::Stream(stream)) = self.source else { return None };
        let (reads, writes) = tokio::io::split(monitored(stream));
        Some(tokio::io::join(Cursor::new(self.input).chain(reads), writes))
    }

    /// Releases the connection once the body is complete, into the pool if it is reusable.
    fn release_if_done(&mut self) {
        if self.decoder.is_done()
            && let (Some(Source::Stream(stream)), Some(pool_return), true) =
                (self.source.take(), self.pool_return.take(), self.input.is_empty())
        {
            pool_return.pool.put(pool_return.backend, Connection(stream));
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Frame<Bytes>>>> {
        loop {
            let frame = match self.decoder.decode(&mut self.input)? {
                Decoded::NeedMore => {
                    self.input = ready!(self.poll_more(cx))?;
                    if self.input.len() >= self.read_size {
                        self.read_size = (self.read_size * 2).min(MAX_READ_SIZE);
                    }
                    if self.input.is_empty() {
                        self.decoder.handle_eof()?;
                    }
                    continue;
                }
                Decoded::Data(data) => Some(Frame::data(data)),
                Decoded::Trailers(fields) => Some(Frame::trailers(fields)),
                Decoded::End => None,
            };
            self.release_if_done();
            return Poll::Ready(Ok(frame));
        }
    }

    fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        match &mut self.source {
            Some(Source::Stream(stream)) => poll_read_bytes(cx, stream, |stream| stream, self.read_size),
            Some(Source::ReadHalf(stream)) => poll_read_bytes(cx, stream, AsRef::as_ref, self.read_size),
            None => Poll::Ready(Ok(Bytes::new())),
        }
    }
}

impl Body for Http1Body {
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
        self.decoder.is_done()
    }

    fn size_hint(&self) -> SizeHint {
        match self.decoder {
            Decoder::Done => SizeHint::with_exact(0),
            Decoder::Length(left) => SizeHint::with_exact(left),
            Decoder::Chunked { .. } | Decoder::UntilClose => SizeHint::default(),
        }
    }
}
