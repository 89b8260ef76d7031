//! Wraps an HTTP/1 client's socket with request validation and timeouts.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::half_closed::HalfClosed;
use super::http1_validator::Scanner;
use super::lingering_close::Linger;
use super::write_timeout::WriteTimeout;
use super::{Connection, ConnectionState, PLACEHOLDER_HEAD, Refusal};
use crate::metrics::ClientAborts;
use crate::settings::Limits;

/// Vectored writes up to this size in bytes are joined into one buffer.
const MAX_JOINED_WRITE: usize = 2048;

/// A connection whose reader sees only valid request heads, and EOF if the client is too slow.
pub(crate) struct GuardedHttp1<S> {
    stream: S,
    connection_state: Arc<ConnectionState>,
    limits: Limits,
    scanner: Scanner,
    /// Bytes that were read but not forwarded: the cleared ones, then the start of a head.
    buffer: BytesMut,
    cleared: usize,
    /// When the incomplete request head started to arrive.
    head_since: Option<Instant>,
    /// Wakes the reader when a timeout may have expired. It is set lazily, because timeouts are rare.
    timer: Option<Pin<Box<Sleep>>>,
    write_timeout: WriteTimeout,
    aborts: ClientAborts,
    closing: Closing,
    /// Set while a client that has closed its side waits for a response.
    half_closed: Option<HalfClosed>,
}

enum Closing {
    No,
    /// The placeholder was forwarded; nothing else will be.
    Refused,
    /// Our side is closed, or about to be.
    Lingering(Linger),
}

impl<S> GuardedHttp1<S> {
    pub(crate) fn new(stream: S, connection_state: Arc<ConnectionState>, limits: Limits, aborts: ClientAborts) -> Self {
        Self {
            write_timeout: WriteTimeout::new(limits.write_timeout),
            aborts,
            stream,
            connection_state,
            limits,
            scanner: Scanner::default(),
            buffer: BytesMut::new(),
            cleared: 0,
            // The head timeout of the first request starts with the connection.
            head_since: Some(Instant::now()),
            timer: None,
            closing: Closing::No,
            half_closed: None,
        }
    }

    /// Forwards the cleared bytes.
    fn release(&mut self, buf: &mut ReadBuf<'_>) {
        let part = self.cleared.min(buf.remaining());
        buf.put_slice(&self.buffer[..part]);
        self.buffer.advance(part);
        self.cleared -= part;
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new(); // idle connections hold no memory
        }
    }

    /// Records after a read whether a head is incomplete.
    fn update_head_timer(&mut self) {
        let partial = self.buffer.len() > self.cleared && self.scanner.at_head();
        match (partial, self.head_since) {
            (true, None) => self.head_since = Some(Instant::now()),
            (false, _) => self.head_since = None,
            (true, Some(_)) => {}
        }
    }

    /// Returns the deadline for the client's next request head, or `None` during a request.
    fn deadline(&self) -> Option<Instant> {
        if !self.scanner.at_head() || !self.connection_state.is_idle() {
            return None;
        }
        Some(match self.head_since {
            Some(since) => since + self.limits.request_head,
            None => self.connection_state.idle_since() + self.limits.idle,
        })
    }

    /// Ready when the head timeout or the idle timeout has expired.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let deadline = self.deadline();
            // No deadline applies during a request, so check again later.
            let wake = deadline.unwrap_or_else(|| Instant::now() + self.limits.request_head);
            let Some(timer) = &mut self.timer else {
                self.timer = Some(Box::pin(tokio::time::sleep_until(wake)));
                continue;
            };
            if timer.deadline() > wake {
                timer.as_mut().reset(wake);
            }
            ready!(timer.as_mut().poll(cx));
            if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                if self.head_since.is_some() {
                    self.aborts.slow_head.inc();
                }
                return Poll::Ready(());
            }
            timer.as_mut().reset(wake.max(Instant::now() + Duration::from_millis(1)));
        }
    }
}

impl<S: Connection + AsyncRead + Unpin> AsyncRead for GuardedHttp1<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.cleared > 0 {
                this.release(buf);
                return Poll::Ready(Ok(()));
            }
            if !matches!(this.closing, Closing::No) {
                // hyper is busy with the refusal and closes afterwards.
                return Poll::Pending;
            }
            let passed_on = if this.buffer.is_empty() {
                ready!(this.poll_read_through(cx, buf))?
            } else {
                ready!(this.poll_read_held(cx))?
            };
            if passed_on {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: Connection + AsyncRead + Unpin> GuardedHttp1<S> {
    /// Reads directly into `buf` and takes back the bytes that are not cleared yet. Returns whether the caller has a
    /// result: bytes or EOF.
    fn poll_read_through(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<bool>> {
        let before = buf.filled().len();
        match Pin::new(&mut self.stream).poll_read(cx, buf) {
            Poll::Pending => return self.poll_timeout(cx).map(|()| Ok(true)),
            Poll::Ready(read) => ignore_missing_close_notify(read)?,
        }
        let fresh = &buf.filled()[before..];
        if fresh.is_empty() {
            return self.poll_eof(cx).map(|()| Ok(true));
        }
        let scanned = self.scanner.feed(fresh);
        if scanned.refused.is_some() || scanned.cleared < fresh.len() {
            self.buffer.extend_from_slice(&fresh[scanned.cleared..]);
            buf.set_filled(before + scanned.cleared);
            self.refuse(0, scanned.refused);
        }
        self.update_head_timer();
        Poll::Ready(Ok(scanned.cleared > 0))
    }

    /// Reads more of a buffered head. Returns true on EOF or timeout.
    fn poll_read_held(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let mut scratch = [0; 8 * 1024];
        let mut more = ReadBuf::new(&mut scratch);
        match Pin::new(&mut self.stream).poll_read(cx, &mut more) {
            Poll::Pending => return self.poll_timeout(cx).map(|()| Ok(true)),
            Poll::Ready(read) => ignore_missing_close_notify(read)?,
        }
        if more.filled().is_empty() {
            return self.poll_eof(cx).map(|()| Ok(true));
        }
        self.buffer.extend_from_slice(more.filled());
        let scanned = self.scanner.feed(&self.buffer);
        self.cleared = scanned.cleared;
        self.refuse(scanned.cleared, scanned.refused);
        self.update_head_timer();
        Poll::Ready(Ok(false))
    }

    /// Ready when hyper may see the client's EOF. hyper drops requests in flight on EOF, so this waits until their
    /// responses are sent or the client is gone.
    fn poll_eof(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.scanner.in_body() || !self.has_pending_response() {
            return Poll::Ready(());
        }
        let timeout = (!self.scanner.is_last()).then_some(self.limits.half_closed);
        let half_closed = self.half_closed.get_or_insert_with(|| HalfClosed::new(self.stream.tcp(), timeout));
        half_closed.poll_disconnected(cx, self.stream.tcp())
    }

    /// Replaces a refused head, which starts at `at` in the buffer, with the placeholder.
    fn refuse(&mut self, at: usize, refusal: Option<Refusal>) {
        let Some(refusal) = refusal else { return };
        self.buffer.truncate(at);
        self.buffer.extend_from_slice(PLACEHOLDER_HEAD);
        self.cleared = self.buffer.len();
        self.connection_state.refuse(refusal);
        self.closing = Closing::Refused;
    }
}

/// Treats a TLS connection that closes without close_notify as EOF: HTTP framing detects truncation.
fn ignore_missing_close_notify(read: io::Result<()>) -> io::Result<()> {
    match read {
        Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
        read => read,
    }
}

impl<S> GuardedHttp1<S> {
    /// Whether a forwarded request has no complete response yet. hyper may not have started on it.
    fn has_pending_response(&self) -> bool {
        !self.connection_state.is_idle() || self.connection_state.requests() < self.scanner.heads()
    }

    /// Fails a write that makes no progress. Upgraded connections have no write timeout.
    fn with_write_timeout<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if self.scanner.is_opaque() {
            return polled;
        }
        self.write_timeout.check(cx, polled, &self.aborts.slow_response)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for GuardedHttp1<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.stream).poll_write(cx, buf);
        this.with_write_timeout(cx, polled)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let stream = Pin::new(&mut this.stream);
        let size = bufs.iter().map(|buf| buf.len()).sum();
        // A head and a small body: one buffer is cheaper for the kernel than several.
        let polled = if size <= MAX_JOINED_WRITE {
            let mut joined = Vec::with_capacity(size);
            bufs.iter().for_each(|buf| joined.extend_from_slice(buf));
            stream.poll_write(cx, &joined)
        } else {
            stream.poll_write_vectored(cx, bufs)
        };
        this.with_write_timeout(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.stream).poll_flush(cx);
        if this.half_closed.is_some() && polled.is_ready() && !this.has_pending_response() {
            // hyper is waiting for the next request and must now see EOF.
            this.half_closed = None;
            cx.waker().wake_by_ref();
        }
        this.with_write_timeout(cx, polled)
    }

    /// Lingers after a refusal or an early response, because the client may still be sending.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if matches!(this.closing, Closing::Refused) || matches!(this.closing, Closing::No) && this.scanner.in_body() {
            this.closing = Closing::Lingering(Linger::default());
        }
        let polled = match &mut this.closing {
            Closing::Lingering(linger) => linger.poll(cx, &mut this.stream),
            _ => Pin::new(&mut this.stream).poll_shutdown(cx),
        };
        this.with_write_timeout(cx, polled)
    }
}
