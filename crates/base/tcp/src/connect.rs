//! Opens connections on links that lose packets.
//!
//! Linux repeats a lost SYN only after a second. At 1 % loss, that delays one connection in fifty beyond most timeouts.

use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

use tokio::net::TcpStream;

/// Longer than a round trip between hosts, so a link without loss sees one attempt.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);
/// These cover the first second. After that, the kernel repeats each of them.
const MAX_ATTEMPTS: usize = 5;

/// Connects, and starts further attempts while the address does not answer. The caller needs a timeout.
///
/// # Errors
/// Fails as soon as one attempt does, for example because the connection is refused.
pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    first_to_finish(|| TcpStream::connect(address)).await
}

async fn first_to_finish<F: Future>(mut start_attempt: impl FnMut() -> F) -> F::Output {
    let mut attempts = Vec::new();
    loop {
        attempts.push(Box::pin(start_attempt()));
        let is_last = attempts.len() == MAX_ATTEMPTS;

        let finished = std::future::poll_fn(|cx| {
            let mut polls = attempts.iter_mut().map(|attempt| attempt.as_mut().poll(cx));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        if is_last {
            return finished.await;
        }
        if let Ok(result) = tokio::time::timeout(ATTEMPT_INTERVAL, finished).await {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of the attempt that wins, if only this one is ever answered.
    async fn race(answered: usize, delay: Duration) -> usize {
        let mut numbers = 0..MAX_ATTEMPTS;
        let start_attempt = || {
            let number = numbers.next().expect("no further attempt starts");
            async move {
                if number != answered {
                    std::future::pending::<()>().await;
                }
                tokio::time::sleep(delay).await;
                number
            }
        };
        first_to_finish(start_attempt).await
    }

    #[tokio::test]
    async fn a_client_connects_although_its_first_packets_are_lost() {
        assert_eq!(race(2, Duration::ZERO).await, 2);
    }

    #[tokio::test]
    async fn a_client_on_a_slow_link_keeps_its_first_attempt() {
        assert_eq!(race(0, ATTEMPT_INTERVAL * 7).await, 0);
    }
}
