//! Accepts connections without giving up on errors.

use std::fmt::Display;
use std::time::Duration;

/// Without a delay, a process that is out of file descriptors would spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Waits for the next connection: `accept("dns", || listener.accept())`.
///
/// Errors are logged with the name of the `listener` and retried, because they concern one connection or a passing
/// shortage. Cancel safe if `try_accept` is.
pub async fn accept<T, E: Display, F>(listener: impl Display, mut try_accept: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, E>>,
{
    loop {
        match try_accept().await {
            Ok(connection) => return connection,
            Err(err) => tracing::warn!(%err, %listener, "cannot accept a connection"),
        }
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_listener_that_fails_is_tried_again_after_a_delay() {
        let mut results = [Err("too many open files"), Ok(7)].into_iter();
        let start = std::time::Instant::now();
        assert_eq!(accept("test", || std::future::ready(results.next().unwrap())).await, 7);
        assert!(start.elapsed() >= ACCEPT_RETRY_DELAY);
    }
}
