//! Waiting for conditions.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use anyhow::bail;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Calls `check` until it returns `Ok`. Fails with the last error after `limit`, scaled by
/// [`flynn_test_support::timeout::factor`].
pub fn wait_until<T, E: Debug>(
    limit: Duration,
    what: &str,
    mut check: impl FnMut() -> Result<T, E>,
) -> anyhow::Result<T> {
    let limit = limit * flynn_test_support::timeout::factor();
    let end = Instant::now() + limit;
    loop {
        match check() {
            Ok(value) => return Ok(value),
            Err(seen) if Instant::now() >= end => bail!("waited {limit:?} until {what}; last seen: {seen:?}"),
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// How often a fault test repeats: `script/test --repeat N` sets it, three by default.
pub fn repeats() -> usize {
    std::env::var("FLYNN_TEST_REPEAT").ok().and_then(|text| text.parse().ok()).unwrap_or(3)
}
