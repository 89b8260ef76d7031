//! Enforces the minimum rate at which a request body must arrive.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// Adds up the time spent waiting for the next `min_bytes`. Time in which the body is not polled does not count.
#[derive(Debug)]
pub(crate) struct MinRate {
    timeout: Duration,
    min_bytes: u64,
    waited: Duration,
    received: u64,
    waiting_since: Option<Instant>,
    /// Created on the first wait; most bodies never wait.
    timer: Option<Pin<Box<Sleep>>>,
}

impl MinRate {
    pub(crate) fn new(timeout: Duration, min_bytes: u64) -> Self {
        Self { timeout, min_bytes, waited: Duration::ZERO, received: 0, waiting_since: None, timer: None }
    }

    pub(crate) fn record_bytes(&mut self, bytes: u64, now: Instant) {
        if let Some(since) = self.waiting_since.take() {
            self.waited += now - since;
        }
        self.received += bytes;
        if self.received >= self.min_bytes {
            (self.received, self.waited) = (0, Duration::ZERO);
        }
    }

    /// Whether the reader is waiting for the client.
    pub(crate) fn is_waiting(&self) -> bool {
        self.waiting_since.is_some()
    }

    /// Records that no data is available. Returns the deadline for more.
    fn start_waiting(&mut self, now: Instant) -> Instant {
        let since = *self.waiting_since.get_or_insert(now);
        since + self.timeout.saturating_sub(self.waited)
    }

    /// Call this when no data is available. Ready once the deadline has passed.
    pub(crate) fn poll_too_slow(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let deadline = self.start_waiting(Instant::now());
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the second in which a client that sends `bytes` per second times out, if it ever does.
    fn seconds_until_too_slow(bytes: u64) -> Option<u32> {
        let mut min_rate = MinRate::new(10 * SECOND, 100);
        let start = Instant::now();
        (1..1000).find(|second| {
            let (polled_at, now) = (start + SECOND * (second - 1), start + SECOND * *second);
            let deadline = min_rate.start_waiting(polled_at);
            min_rate.record_bytes(bytes, now);
            deadline <= now
        })
    }

    #[test]
    fn a_client_below_the_minimum_rate_times_out() {
        assert_eq!(seconds_until_too_slow(0), Some(10));
        assert_eq!(seconds_until_too_slow(9), Some(10));
        assert_eq!(seconds_until_too_slow(12), None);
    }

    #[test]
    fn time_without_polling_does_not_count() {
        let mut min_rate = MinRate::new(10 * SECOND, 100);
        let mut now = Instant::now();
        for _ in 0..20 {
            now += 60 * SECOND;
            let polled_at = now;
            now += SECOND / 4;
            assert!(min_rate.start_waiting(polled_at) > now);
            min_rate.record_bytes(1, now);
        }
    }
}
