//! Waits for a condition in an asynchronous test. [`crate::timeout::wait_until`] is the blocking counterpart.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

/// Most conditions hold within moments.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A test notices a condition at most this late.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of one check: a `bool`, an `Option`, or a `Result` whose error says what was seen instead.
pub trait Observation {
    type Value;

    /// Returns the awaited value, or an addition to the message of a timeout.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Observation for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Debug> Observation for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|seen| format!("; last seen: {seen:?}"))
    }
}

/// Calls `check` until it succeeds, and returns its value.
///
/// # Panics
///
/// If a check fails after `limit`, or takes that long itself.
pub async fn until<O: Observation>(what: &str, limit: Duration, mut check: impl AsyncFnMut() -> O) -> O::Value {
    let deadline = Instant::now() + limit;
    loop {
        let checked_at = Instant::now();
        let Ok(observation) = tokio::time::timeout(limit, check()).await else {
            panic!("waited {limit:?} until {what}; the check itself hangs");
        };
        match observation.into_result() {
            Ok(value) => return value,
            Err(last_seen) => assert!(checked_at < deadline, "waited {limit:?} until {what}{last_seen}"),
        }

        // The checks get a quarter of the time, and leave the rest to the code that they wait for.
        let rest = checked_at.elapsed() * 3;
        tokio::time::sleep(rest.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn a_wait_returns_the_first_value() {
        let mut values = [None, None, Some(3), Some(4)].into_iter();
        assert_eq!(until("there is a value", crate::timeout::seconds(60), async || values.next().flatten()).await, 3);
    }

    #[tokio::test]
    #[should_panic(expected = "waited 50ms until the job is up; last seen: \"starting\"")]
    async fn a_timeout_says_what_was_seen() {
        until("the job is up", TIMEOUT, async || Err::<(), _>("starting")).await;
    }

    #[tokio::test]
    #[should_panic(expected = "waited 50ms until the server answers")]
    async fn a_check_that_hangs_times_out() {
        until("the server answers", TIMEOUT, std::future::pending::<bool>).await;
    }
}
