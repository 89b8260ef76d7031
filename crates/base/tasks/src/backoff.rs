//! Delays between retries.

use std::time::Duration;

use rand::RngExt as _;

/// Returns `base` doubled `doublings` times, at most `cap`. It has no jitter, so pure decisions can use it.
pub fn exponential_delay(base: Duration, cap: Duration, doublings: u32) -> Duration {
    base.saturating_mul(2u32.saturating_pow(doublings)).min(cap)
}

/// Exponential back-off with full jitter: each pause is random between nothing and a bound that doubles up to a cap.
/// Source: "Exponential Backoff And Jitter", AWS Architecture Blog, 2015.
#[derive(Clone, Debug)]
pub struct Backoff {
    base: Duration,
    cap: Duration,
    attempt: u32,
}

impl Backoff {
    pub fn new(base: Duration, cap: Duration) -> Self {
        Self { base, cap, attempt: 0 }
    }

    /// Returns the next delay.
    pub fn pause(&mut self) -> Duration {
        let bound = exponential_delay(self.base, self.cap, self.attempt);
        self.attempt = self.attempt.saturating_add(1);
        // Never zero: a loop without any pause would spin.
        bound.mul_f64(rand::rng().random_range(0.05..=1.0))
    }

    /// Returns to the base delay. Call it after a success.
    pub fn reset(&mut self) {
        self.attempt = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_and_stay_at_the_cap_after_any_number_of_failures() {
        let delay = |doublings| exponential_delay(Duration::from_secs(1), Duration::from_secs(5), doublings).as_secs();
        assert_eq!([0, 1, 2, 3, 32, u32::MAX].map(delay), [1, 2, 4, 5, 5, 5]);
    }

    #[test]
    fn delays_grow_to_the_cap_and_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(80));
        for bound in [10, 20, 40, 80, 80] {
            let pause = backoff.pause();
            assert!(!pause.is_zero() && pause <= Duration::from_millis(bound), "{pause:?}");
        }
        backoff.reset();
        assert!(backoff.pause() <= Duration::from_millis(10));
    }
}
