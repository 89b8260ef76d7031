//! TCP connections that notice a dead peer, also while data is in flight.
//!
//! Keep-alive probes cover only idle connections. If a host loses power before it has acknowledged the last write, Linux
//! retransmits for 15 minutes. `TCP_USER_TIMEOUT` would shorten that, but it also ends connections to peers that are
//! alive and merely do not read, such as a blob store with a slow disk. [`connect`] opens connections despite lost packets.
//!
//! **Invariant:** a [`MonitoredStream`] never gives up a peer whose kernel answers, however long that peer does not read.

#![deny(unsafe_op_in_unsafe_fn)]

mod connect;
#[cfg(target_os = "linux")]
pub mod library_sockets;
mod sys;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep_until};

pub use connect::connect;
#[cfg(target_os = "linux")]
pub use sys::set_min_ttl;

const CHECKS_PER_TIMEOUT: u32 = 4;
/// A single one may have been sent a moment ago.
const MIN_UNANSWERED: u8 = 2;

/// A connection that fails with `TimedOut` once its peer has left written data unacknowledged for too long.
///
/// It checks while a read or write is pending. An idle connection has no timer.
#[derive(Debug)]
pub struct MonitoredStream {
    stream: TcpStream,
    ack_timeout: Duration,
    /// `None` while the peer has all that was written.
    next_check: Option<Instant>,
    has_written_since_check: bool,
    has_timed_out: bool,
    /// One for each direction, because different tasks may read and write.
    timers: [Option<Pin<Box<Sleep>>>; 2],
    /// A reader that waits without a timer. The next write wakes it, so that it starts one.
    idle_reader: Option<Waker>,
}

#[derive(Clone, Copy)]
enum Direction {
    Read,
    Write,
}

impl MonitoredStream {
    pub fn new(stream: TcpStream, ack_timeout: Duration) -> Self {
        Self {
            stream,
            ack_timeout,
            next_check: None,
            has_written_since_check: false,
            has_timed_out: false,
            timers: [None, None],
            idle_reader: None,
        }
    }

    fn schedule_check(&mut self) {
        self.next_check = Some(Instant::now() + self.ack_timeout / CHECKS_PER_TIMEOUT);
    }

    fn check(&mut self) {
        self.next_check = None;
        let has_written = std::mem::take(&mut self.has_written_since_check);
        let Some(state) = sys::send_state(&self.stream) else { return };
        self.has_timed_out = state.unanswered >= MIN_UNANSWERED && state.since_last_ack >= self.ack_timeout;
        // A full window shows only after the first probe, so a write counts for one more check.
        if state.is_waiting || has_written {
            self.schedule_check();
        }
    }

    fn poll_timeout(&mut self, cx: &mut Context<'_>, direction: Direction) -> Poll<io::Error> {
        while !self.has_timed_out {
            let [read_timer, write_timer] = &mut self.timers;
            let timer = match direction {
                Direction::Read => read_timer,
                Direction::Write => write_timer,
            };
            let Some(deadline) = self.next_check else {
                *timer = None;
                if matches!(direction, Direction::Read) {
                    self.idle_reader = Some(cx.waker().clone());
                }
                return Poll::Pending;
            };
            let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
            if timer.deadline() != deadline {
                timer.as_mut().reset(deadline);
            }
            std::task::ready!(timer.as_mut().poll(cx));
            self.check();
        }
        let seconds = self.ack_timeout.as_secs();
        Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, format!("the peer acknowledged nothing for {seconds} s")))
    }

    fn after_write(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.has_written_since_check = true;
        if self.next_check.is_none() {
            self.schedule_check();
            self.idle_reader.take().into_iter().for_each(Waker::wake);
        }
        if written.is_pending() { self.poll_timeout(cx, Direction::Write).map(Err) } else { written }
    }
}

impl AsyncRead for MonitoredStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if read.is_pending() { self.poll_timeout(cx, Direction::Read).map(Err) } else { read }
    }
}

impl AsyncWrite for MonitoredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.after_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.after_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use socket2::{SockFilter, SockRef};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    const ACK_TIMEOUT: Duration = Duration::from_millis(500);
    const TEST_TIMEOUT: Duration = Duration::from_secs(60);
    /// More than the buffers of both sockets hold.
    const LARGE: usize = 64 << 20;

    async fn connection() -> (MonitoredStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (MonitoredStream::new(stream, ACK_TIMEOUT), listener.accept().await.unwrap().0)
    }

    /// Makes the socket drop all packets, with the filter "return 0".
    fn lose_power(peer: &TcpStream) {
        SockRef::from(peer).attach_filter(&[SockFilter::new(0x06, 0, 0, 0)]).unwrap();
    }

    #[tokio::test]
    async fn a_waiting_reader_fails_when_another_task_writes_to_a_dead_peer() {
        let (stream, peer) = connection().await;
        let (mut read, mut write) = tokio::io::split(stream);
        let reader = tokio::spawn(async move { read.read_u8().await });
        tokio::task::yield_now().await;
        lose_power(&peer);
        write.write_all(b"x").await.unwrap();
        let err = timeout(TEST_TIMEOUT, reader).await.unwrap().unwrap().unwrap_err();
        assert_eq!(err.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn an_upload_waits_for_a_peer_that_does_not_read() {
        let (mut stream, mut peer) = connection().await;
        let mut upload = tokio::spawn(async move { stream.write_all(&vec![1; LARGE]).await });
        assert!(timeout(ACK_TIMEOUT * 8, &mut upload).await.is_err());
        assert_eq!(peer.read_to_end(&mut Vec::new()).await.unwrap(), LARGE);
        upload.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn an_upload_fails_when_a_peer_with_a_full_window_dies() {
        let (mut stream, peer) = connection().await;
        let mut upload = tokio::spawn(async move { stream.write_all(&vec![1; LARGE]).await });
        assert!(timeout(ACK_TIMEOUT, &mut upload).await.is_err());
        lose_power(&peer);
        let err = timeout(TEST_TIMEOUT, upload).await.unwrap().unwrap().unwrap_err();
        assert_eq!(err.kind(), io::ErrorKind::TimedOut);
    }
}
