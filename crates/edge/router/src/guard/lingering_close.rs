//! Closes a connection whose client may still be sending.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// Limits on how much is read and discarded, and for how long.
const MAX_DISCARDED_BYTES: usize = 4 << 20;
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// Closes our side first and discards the client's data until it closes too. A full close would make the kernel reset
/// the connection, and the client would never read the last response.
pub(super) struct Linger {
    left: usize,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl Default for Linger {
    fn default() -> Self {
        Self { left: MAX_DISCARDED_BYTES, deadline: None }
    }
}

impl Linger {
    pub(super) fn poll<S>(&mut self, cx: &mut Context<'_>, stream: &mut S) -> Poll<io::Result<()>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        if self.deadline.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
        }
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(LINGER_TIMEOUT)));
        let mut scratch = [0; 8 * 1024];
        loop {
            let mut discarded = ReadBuf::new(&mut scratch);
            match Pin::new(&mut *stream).poll_read(cx, &mut discarded) {
                Poll::Ready(Ok(())) if !discarded.filled().is_empty() && self.left > discarded.filled().len() => {
                    self.left -= discarded.filled().len();
                }
                Poll::Ready(_) => return Poll::Ready(Ok(())),
                Poll::Pending => return deadline.as_mut().poll(cx).map(Ok),
            }
        }
    }
}
