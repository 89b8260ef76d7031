//! Waiting for conditions.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use anyhow::bail;

/// Most conditions hold within moments, and their tests should not wait longer than that.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A test notices a condition at most this late.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Calls `check` until it returns `Ok`. Fails with the last error after `limit`, scaled by
/// [`flynn_test_support::timeout::factor`].
pub fn wait_until<T, E: Debug>(
    limit: Duration,
    what: &str,
    mut check: impl FnMut() -> Result<T, E>,
) -> anyhow::Result<T> {
    let limit = limit * flynn_test_support::timeout::factor();
    let started_at = Instant::now();
    loop {
        let checked_at = Instant::now();
        match check() {
            Ok(value) => return Ok(value),
            Err(seen) if started_at.elapsed() >= limit => bail!("waited {limit:?} until {what}; last seen: {seen:?}"),
            Err(_) => std::thread::sleep(poll_interval(checked_at.elapsed(), started_at.elapsed())),
        }
    }
}

/// Returns the rest between two checks. Many checks start a program, and would take the processor from the cluster whose
/// progress they wait for.
fn poll_interval(check_took: Duration, waited: Duration) -> Duration {
    // A wait spends at most a quarter of its time in quick checks, and ends at most a tenth later than it could.
    let rest = (check_took * 3).max(waited / 10);
    rest.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
}

/// How often a fault test repeats: `script/test --repeat N` sets it, three by default.
pub fn repeats() -> usize {
    std::env::var("FLYNN_TEST_REPEAT").ok().and_then(|text| text.parse().ok()).unwrap_or(3)
}
