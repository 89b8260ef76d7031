//! The client side of the attach protocol, with reconnects.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use flynn_types::host::attach::Frame;
use flynn_types::host::resumable::{Arrival, Link, ProtocolError, REATTACH_TIMEOUT};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::time::Instant;
use tracing::debug;

use super::ClientError;
use crate::Backoff;

/// Bytes that are read at once.
const CHUNK_SIZE: usize = 64 << 10;
/// How long the connection may be down before [`Attached::Away`] is reported.
const DISCONNECT_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// A connection that cannot resume stops reading when the caller has this many unfinished frames.
const MAX_UNFINISHED_FRAMES: u64 = 64;
/// How long a clean detach may take.
const DETACH_TIMEOUT: Duration = Duration::from_secs(1);

/// An event of an [`Attachment`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attached {
    Frame(Frame),
    /// The send window has room again.
    Room,
    /// The connection has been down for a while. Reconnecting continues.
    Away,
    /// The connection is restored after [`Attached::Away`].
    Back,
}

/// Why an attachment has ended before the job did.
#[derive(Debug, thiserror::Error)]
pub enum Detached {
    #[error("the connection ended")]
    Ended,
    #[error("the connection broke: {0}")]
    Broken(#[source] io::Error),
    #[error(transparent)]
    Unsound(#[from] ProtocolError),
    /// The job no longer exists, or was unreachable for too long.
    #[error("{0}")]
    Gone(#[source] ClientError),
}

type Opening<S> = Pin<Box<dyn Future<Output = Result<S, ClientError>> + Send>>;

/// A job's streams, signals and exit status. Each frame is delivered once and in order.
///
/// It makes progress only while [`Attachment::next`] is polled.
pub struct Attachment<S> {
    link: Link,
    state: ConnectionState<S>,
    /// Reconnects to the same job; `None` if the server cannot resume.
    open: Option<Box<dyn Fn() -> Opening<S> + Send>>,
    backoff: Backoff,
    /// When the last working connection was lost.
    lost_since: Option<Instant>,
    is_outage_reported: bool,
    /// The send window was full at the last check.
    is_full: bool,
    /// The final frame has arrived.
    has_ended: bool,
    buffer: Vec<u8>,
}

enum ConnectionState<S> {
    Open(S),
    Opening(Opening<S>),
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Attachment<S> {
    /// Attaches over a `flynn-attach/1` connection. `open` reconnects.
    pub fn lasting(connection: S, open: impl Fn() -> Opening<S> + Send + 'static) -> Self {
        let mut link = Link::default();
        link.connect();
        Self::new(link, connection, Some(Box::new(open)))
    }

    /// Attaches over a `flynn-attach/0` connection, which cannot resume.
    pub fn plain(connection: S) -> Self {
        Self::new(Link::plain(), connection, None)
    }

    fn new(link: Link, connection: S, open: Option<Box<dyn Fn() -> Opening<S> + Send>>) -> Self {
        Self {
            link,
            state: ConnectionState::Open(connection),
            open,
            backoff: Backoff::new(Duration::from_millis(100), Duration::from_secs(2)),
            lost_since: None,
            is_outage_reported: false,
            is_full: false,
            has_ended: false,
            buffer: vec![0; CHUNK_SIZE],
        }
    }

    /// Sends a frame, now or when there is a connection.
    pub fn send(&mut self, frame: &Frame) {
        self.link.send(frame);
    }

    /// Sends a chunk of input; an empty one means EOF. Check [`Attachment::has_room`] first.
    pub fn send_data(&mut self, stream: u8, payload: &[u8]) {
        self.link.send_data(stream, payload);
    }

    /// Whether the job has read enough of its input for more.
    pub fn has_room(&self) -> bool {
        self.link.has_room()
    }

    /// Returns the number of frames received.
    pub fn received(&self) -> u64 {
        self.link.received()
    }

    /// Acknowledges the first `frames` frames. Without acknowledgements, the job's output eventually blocks.
    pub fn finish(&mut self, frames: u64) {
        self.link.finish(frames);
    }

    /// Waits for the next event. Cancel safe.
    ///
    /// # Errors
    /// Fails if the job is permanently unreachable. No events follow.
    pub async fn next(&mut self) -> Result<Attached, Detached> {
        loop {
            match self.link.arrival() {
                Ok(Some(Arrival::Frame(frame))) => {
                    self.has_ended = matches!(frame, Frame::Exit(_) | Frame::Error(_));
                    return Ok(Attached::Frame(frame));
                }
                Ok(_) => {}
                Err(err) => self.reconnect(err.into())?,
            }
            if self.link.is_resumed() && self.lost_since.take().is_some() {
                self.backoff.reset();
                if std::mem::take(&mut self.is_outage_reported) {
                    return Ok(Attached::Back);
                }
            }
            if std::mem::replace(&mut self.is_full, !self.link.has_room()) && !self.is_full {
                return Ok(Attached::Room);
            }
            match &mut self.state {
                ConnectionState::Open(connection) => {
                    let reads = self.open.is_some() || self.link.unfinished() < MAX_UNFINISHED_FRAMES;
                    let exchanged = poll_fn(|cx| exchange(connection, &mut self.link, &mut self.buffer, reads, cx));
                    match exchanged.await {
                        Ok(None) => {}
                        Ok(Some(0)) => self.reconnect(Detached::Ended)?,
                        Ok(Some(length)) => self.link.arrived(self.buffer.get(..length).unwrap_or_default()),
                        Err(err) => self.reconnect(Detached::Broken(err))?,
                    }
                }
                ConnectionState::Opening(opening) => {
                    let notice_at = self.lost_since.map_or_else(Instant::now, |since| since + DISCONNECT_NOTICE_DELAY);
                    tokio::select! {
                        opened = opening => match opened {
                            Ok(connection) => self.state = ConnectionState::Open(connection),
                            Err(err) => self.reconnect(Detached::Gone(err))?,
                        },
                        () = tokio::time::sleep_until(notice_at), if !self.is_outage_reported => {
                            self.is_outage_reported = true;
                            return Ok(Attached::Away);
                        }
                    }
                }
            }
        }
    }

    /// Starts reconnecting, or returns `reason` if that cannot help.
    fn reconnect(&mut self, reason: Detached) -> Result<(), Detached> {
        let since = *self.lost_since.get_or_insert_with(Instant::now);
        let is_transient = match &reason {
            Detached::Gone(err) => err.is_retryable(),
            Detached::Ended | Detached::Broken(_) | Detached::Unsound(_) => true,
        };
        let Some(open) = self.open.as_ref().filter(|_| is_transient && since.elapsed() < REATTACH_TIMEOUT) else {
            return Err(reason);
        };
        debug!(%reason, "the connection to the job is lost, opening another");
        self.link.connect();
        let pause = self.backoff.pause();
        let opening = open();
        self.state = ConnectionState::Opening(Box::pin(async move {
            tokio::time::sleep(pause).await;
            opening.await
        }));
        Ok(())
    }

    /// Notifies the host of the detach, so that it does not wait for a reconnect. Best effort, with a short timeout.
    pub async fn leave(self) {
        let expects_more = self.open.is_some() && !self.has_ended;
        let Self { mut link, state: ConnectionState::Open(mut connection), mut buffer, .. } = self else { return };
        link.leave();
        let detach = async {
            poll_fn(|cx| write(&mut connection, &mut link, cx)).await?;
            connection.shutdown().await?;
            // Closing with unread data sends a reset, which may discard our last frames.
            while expects_more && connection.read(&mut buffer).await? > 0 {}
            io::Result::Ok(())
        };
        if let Ok(Err(err)) = tokio::time::timeout(DETACH_TIMEOUT, detach).await {
            debug!(%err, "cannot notify the job's host of the detach");
        }
    }
}

/// Writes pending output and reads. Returns the number of bytes read, 0 at EOF, or `None` if writing made room in the
/// send window.
fn exchange<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut S,
    link: &mut Link,
    buffer: &mut [u8],
    reads: bool,
    cx: &mut Context<'_>,
) -> Poll<io::Result<Option<usize>>> {
    let was_full = !link.has_room();
    // Ignore write errors: the peer's last frames may still be readable, and reading detects the close.
    let _ = write(connection, link, cx);
    if was_full && link.has_room() {
        return Poll::Ready(Ok(None));
    }
    if !reads {
        return Poll::Pending;
    }
    let mut read = ReadBuf::new(buffer);
    ready!(Pin::new(connection).poll_read(cx, &mut read))?;
    Poll::Ready(Ok(Some(read.filled().len())))
}

/// Writes all pending output.
fn write<S: AsyncWrite + Unpin>(connection: &mut S, link: &mut Link, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    while link.has_output() {
        match ready!(Pin::new(&mut *connection).poll_write(cx, link.output()))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => link.wrote(written),
        }
    }
    Pin::new(connection).poll_flush(cx)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use flynn_types::error::ApiError;
    use tokio::io::{DuplexStream, duplex};
    use tokio::sync::{Mutex, mpsc};

    use super::*;

    #[tokio::test]
    async fn a_server_of_the_first_version_has_one_connection() {
        let (connection, mut server) = duplex(1 << 16);
        let mut job = Attachment::plain(connection);
        job.send(&Frame::Signal(2));
        let data = Frame::Data { stream: 1, payload: b"a".to_vec() };
        server.write_all(&[data.encode(), Frame::Exit(7).encode()].concat()).await.unwrap();
        for frame in [data, Frame::Exit(7)] {
            assert_eq!(job.next().await.unwrap(), Attached::Frame(frame));
        }
        let mut sent = [0; 5];
        server.read_exact(&mut sent).await.unwrap();
        assert_eq!(sent[..], Frame::Signal(2).encode());
        drop(server);
        assert!(matches!(job.next().await, Err(Detached::Ended)));
    }

    #[tokio::test]
    async fn a_slow_reconnect_is_reported() {
        let (connections, opened) = mpsc::channel::<DuplexStream>(1);
        let opened = Arc::new(Mutex::new(opened));
        let open = move || -> Opening<DuplexStream> {
            let opened = Arc::clone(&opened);
            Box::pin(async move { Ok(opened.lock().await.recv().await.expect("another connection")) })
        };
        let mut job = Attachment::lasting(duplex(1).0, open);
        job.reconnect(Detached::Ended).unwrap();
        job.lost_since = Instant::now().checked_sub(DISCONNECT_NOTICE_DELAY);
        assert_eq!(job.next().await.unwrap(), Attached::Away);
        let (connection, mut server) = duplex(1 << 16);
        let mut host = Link::default();
        host.connect();
        server.write_all(host.output()).await.unwrap();
        connections.send(connection).await.unwrap();
        assert_eq!(job.next().await.unwrap(), Attached::Back);
    }

    #[tokio::test]
    async fn reconnecting_stops_when_the_job_is_not_found() {
        let open = || -> Opening<DuplexStream> {
            Box::pin(async {
                Err(ClientError::Status { status: 404, error: ApiError::object_not_found("it is over") })
            })
        };
        // Its other end is dropped at once.
        let mut job = Attachment::lasting(duplex(1).0, open);
        assert!(matches!(job.next().await, Err(Detached::Gone(err)) if err.is_not_found()));
    }
}
