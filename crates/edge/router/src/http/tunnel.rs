//! Copies bytes in both directions between two connections until both close.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Read size. The buffer is per thread: a tunnel allocates only while its receiver is slower than its sender.
const BUFFER_SIZE: usize = 32 * 1024;
/// How long the last bytes of a closed side may wait for the other side, which may be stuck in a write and never read them.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);

thread_local! {
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER_SIZE].into_boxed_slice());
}

/// Bytes that a tunnel has carried so far.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// From the first connection to the second.
    pub(crate) to_backend: Cell<u64>,
    pub(crate) to_client: Cell<u64>,
}

struct Direction<'a> {
    /// Bytes that were read but could not be written yet.
    pending: Vec<u8>,
    written: usize,
    flush: bool,
    has_write_failed: bool,
    state: State,
    bytes: &'a Cell<u64>,
}

#[derive(Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// The reader reached EOF, which must be forwarded.
    Ended,
    Done,
}

/// Copies until both sides have closed. A half-close is forwarded while the other direction continues.
pub(crate) async fn copy_both_ways<A, B>(a: &mut A, b: &mut B, traffic: &Traffic) -> io::Result<()>
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    let (mut to_backend, mut to_client) = (Direction::new(&traffic.to_backend), Direction::new(&traffic.to_client));
    let result = poll_fn(|cx| {
        let first = to_backend.poll(cx, a, b)?;
        let second = to_client.poll(cx, b, a)?;
        if first.is_ready() && second.is_ready() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await;

    // A side that refuses more bytes may have sent its reason first, such as a WebSocket's close frame.
    let last_bytes = poll_fn(|cx| match (to_backend.has_write_failed, to_client.has_write_failed) {
        (true, _) => to_client.poll(cx, b, a),
        (_, true) => to_backend.poll(cx, a, b),
        _ => Poll::Ready(Ok(())),
    });
    // The box keeps the timer out of the memory of each open tunnel.
    let _ = Box::pin(tokio::time::timeout(LAST_BYTES_TIMEOUT, last_bytes)).await;
    result
}

impl<'a> Direction<'a> {
    fn new(bytes: &'a Cell<u64>) -> Self {
        Self { pending: Vec::new(), written: 0, flush: false, has_write_failed: false, state: State::Open, bytes }
    }

    fn poll<R, W>(&mut self, cx: &mut Context<'_>, from: &mut R, to: &mut W) -> Poll<io::Result<()>>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        loop {
            while self.written < self.pending.len() {
                let written = ready!(write(cx, to, &self.pending[self.written..]));
                self.written += self.note_write(written)?;
            }
            if !self.pending.is_empty() {
                (self.pending, self.written) = (Vec::new(), 0);
            }
            match self.state {
                State::Done => return Poll::Ready(Ok(())),
                State::Ended => {
                    // A disconnected peer needs no shutdown.
                    let _ = ready!(Pin::new(&mut *to).poll_shutdown(cx));
                    self.state = State::Done;
                    continue;
                }
                State::Open => {}
            }
            if BUFFER.with_borrow_mut(|scratch| self.poll_piece(cx, from, to, scratch))?.is_pending() {
                if self.flush {
                    self.note_write(ready!(Pin::new(&mut *to).poll_flush(cx)))?;
                    self.flush = false;
                }
                return Poll::Pending;
            }
        }
    }

    /// Reads once, writes as much as possible and buffers the rest.
    fn poll_piece<R, W>(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut R,
        to: &mut W,
        scratch: &mut [u8],
    ) -> Poll<io::Result<()>>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let mut piece = ReadBuf::new(scratch);
        match ready!(Pin::new(from).poll_read(cx, &mut piece)) {
            // TLS peers may close without close_notify.
            Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => {}
            read => read?,
        }
        let mut rest = piece.filled();
        if rest.is_empty() {
            self.state = State::Ended;
            return Poll::Ready(Ok(()));
        }
        self.bytes.set(self.bytes.get() + rest.len() as u64);
        self.flush = true;
        while !rest.is_empty() {
            match write(cx, to, rest) {
                Poll::Ready(written) => rest = &rest[self.note_write(written)?..],
                Poll::Pending => {
                    self.pending = rest.to_vec();
                    break;
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    fn note_write<T>(&mut self, result: io::Result<T>) -> io::Result<T> {
        self.has_write_failed = result.is_err();
        result
    }
}

fn write<W: AsyncWrite + Unpin>(cx: &mut Context<'_>, to: &mut W, bytes: &[u8]) -> Poll<io::Result<usize>> {
    match ready!(Pin::new(to).poll_write(cx, bytes))? {
        0 => Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
        written => Poll::Ready(Ok(written)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn a_half_close_is_forwarded_while_the_other_direction_continues() {
        let ((mut client, mut near), (mut far, mut backend)) = (duplex(7), duplex(5));
        let traffic = Traffic::default();
        let tunnel = async {
            copy_both_ways(&mut near, &mut far, &traffic).await.unwrap();
            drop((near, far));
        };
        let text = "x".repeat(10_000);
        let sent = text.clone();
        let sending = tokio::spawn(async move {
            client.write_all(sent.as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            client
        });
        let talk = async {
            let mut received = String::new();
            backend.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, text);
            let mut client = sending.await.unwrap();
            backend.write_all(b"still here").await.unwrap();
            drop(backend);
            received.clear();
            client.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, "still here");
        };
        tokio::join!(tunnel, talk);
        assert_eq!((traffic.to_backend.get(), traffic.to_client.get()), (10_000, 10));
    }

    #[tokio::test]
    async fn a_sender_learns_why_the_other_side_has_closed() {
        for is_backend_closed in [true, false] {
            let ((mut sender, mut near), (mut far, mut refuser)) = (duplex(100), duplex(100));
            sender.write_all(b"an upload").await.unwrap();
            refuser.write_all(b"too big").await.unwrap();
            drop(refuser);

            let (client, backend) = if is_backend_closed { (&mut near, &mut far) } else { (&mut far, &mut near) };
            copy_both_ways(client, backend, &Traffic::default()).await.unwrap_err();
            drop((near, far));

            let mut received = String::new();
            sender.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, "too big");
        }
    }

    #[tokio::test]
    async fn a_sender_that_never_reads_does_not_keep_a_closed_tunnel() {
        let ((mut sender, mut near), (mut far, mut refuser)) = (duplex(1), duplex(100));
        sender.write_all(b"x").await.unwrap();
        refuser.write_all(b"too big").await.unwrap();
        drop(refuser);

        let result = copy_both_ways(&mut near, &mut far, &Traffic::default()).await;

        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
