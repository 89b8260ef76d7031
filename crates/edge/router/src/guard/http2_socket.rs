//! Wraps an HTTP/2 client's socket with flood detection and a write timeout.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::http2_flood_detector::{FRAME_HEADER_LEN, FloodDetector};
use super::lingering_close::Linger;
use super::write_timeout::WriteTimeout;
use crate::metrics::ClientAborts;
use crate::settings::Limits;

/// More frames than h2 accepts in one header block, given our limit on header size.
const INJECTED_CONTINUATIONS: usize = 64;

/// Forwards an HTTP/2 client's bytes until it detects a flood. It then substitutes frames that make h2 close the
/// connection with ENHANCE_YOUR_CALM, because only h2 knows where a GOAWAY fits into its output.
pub(crate) struct GuardedHttp2<S> {
    stream: S,
    frames: FloodDetector,
    /// Forwarded next, once it holds a complete frame header.
    buffer: BytesMut,
    /// All of `buffer` may pass.
    is_cleared: bool,
    earned_until: Instant,
    sent: u64,
    is_flood: bool,
    write_timeout: WriteTimeout,
    linger: Option<Linger>,
    aborts: ClientAborts,
}

impl<S> GuardedHttp2<S> {
    pub(crate) fn new(stream: S, limits: &Limits, aborts: ClientAborts) -> Self {
        Self {
            stream,
            frames: FloodDetector::default(),
            buffer: BytesMut::new(),
            is_cleared: false,
            earned_until: Instant::now(),
            sent: 0,
            is_flood: false,
            write_timeout: WriteTimeout::new(limits.write_timeout),
            linger: None,
            aborts,
        }
    }

    fn earn(&mut self) {
        let now = Instant::now();
        self.frames.earn(now - self.earned_until, std::mem::take(&mut self.sent));
        self.earned_until = now;
    }

    /// Replaces all further input with frames that make h2 close the connection.
    fn inject_goaway_trigger(&mut self) {
        self.aborts.flood.inc();
        self.is_flood = true;
        self.buffer.clear();
        // An empty HEADERS frame and many empty CONTINUATIONs on an unused stream, none with END_HEADERS.
        self.buffer.extend_from_slice(&[0, 0, 0, 1, 0, 0x7f, 0xff, 0xff, 0xff]);
        for _ in 0..INJECTED_CONTINUATIONS {
            self.buffer.extend_from_slice(&[0, 0, 0, 9, 0, 0x7f, 0xff, 0xff, 0xff]);
        }
        self.is_cleared = true;
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for GuardedHttp2<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.is_cleared {
                let part = this.buffer.len().min(buf.remaining());
                buf.put_slice(&this.buffer[..part]);
                this.buffer.advance(part);
                this.is_cleared = !this.buffer.is_empty();
                return Poll::Ready(Ok(()));
            }
            if this.is_flood {
                // h2 is handling the injected frames and closes afterwards.
                return Poll::Pending;
            }
            let before = buf.filled().len();
            if this.buffer.is_empty() {
                ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
                let fresh = &buf.filled()[before..];
                if fresh.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                this.earn();
                let scan = this.frames.feed(&buf.filled()[before..]);
                this.buffer.extend_from_slice(&buf.filled()[before + scan.cleared..]);
                buf.set_filled(before + scan.cleared);
                if scan.is_flood {
                    this.inject_goaway_trigger();
                }
                if scan.cleared > 0 {
                    return Poll::Ready(Ok(()));
                }
            } else {
                // Read only the rest of the frame header, so that the whole buffer can be cleared.
                let mut scratch = [0; FRAME_HEADER_LEN];
                let mut more = ReadBuf::new(&mut scratch[this.buffer.len()..]);
                ready!(Pin::new(&mut this.stream).poll_read(cx, &mut more))?;
                if more.filled().is_empty() {
                    return Poll::Ready(Ok(()));
                }
                this.buffer.extend_from_slice(more.filled());
                let scan = this.frames.feed(&this.buffer);
                this.is_cleared = scan.cleared == FRAME_HEADER_LEN;
                if scan.is_flood {
                    this.inject_goaway_trigger();
                }
            }
        }
    }
}

impl<S> GuardedHttp2<S> {
    fn with_write_timeout<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        self.write_timeout.check(cx, polled, &self.aborts.slow_response)
    }

    fn wrote(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(written)) = &polled {
            self.sent += *written as u64;
        }
        self.with_write_timeout(cx, polled)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for GuardedHttp2<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.stream).poll_write(cx, buf);
        this.wrote(cx, polled)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.stream).poll_write_vectored(cx, bufs);
        this.wrote(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.stream).poll_flush(cx);
        this.with_write_timeout(cx, polled)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let polled = this.linger.get_or_insert_default().poll(cx, &mut this.stream);
        this.with_write_timeout(cx, polled)
    }
}
