//! Test timeouts that scale on slow machines.
//!
//! All tests take their timeouts from here, so that one environment variable, [`VARIABLE`], scales them: an emulated
//! machine is ten times slower than a real one, and these waits do not test speed. Do not scale periods in which
//! something must *not* happen, or times that the product guarantees.

use std::time::{Duration, Instant};

/// The environment variable with the factor for timeouts, a positive integer. `script/test-vm` sets it if the guest is
/// emulated.
pub const VARIABLE: &str = "FLYNN_TEST_PATIENCE";

/// Returns the factor for timeouts on this machine.
///
/// # Panics
///
/// If the environment variable is invalid, so that a typo does not look like a slow test.
pub fn factor() -> u32 {
    parse(std::env::var(VARIABLE).ok().as_deref())
}

/// Returns a timeout of `usual` seconds, scaled by [`factor`].
pub fn seconds(usual: u64) -> Duration {
    Duration::from_secs(usual) * factor()
}

/// Calls `check` every `interval` until it returns a value.
///
/// # Panics
///
/// After `limit`.
pub fn wait_until<T>(what: &str, limit: Duration, interval: Duration, mut check: impl FnMut() -> Option<T>) -> T {
    let started_at = Instant::now();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(started_at.elapsed() < limit, "timed out waiting until {what}");
        std::thread::sleep(interval);
    }
}

fn parse(variable: Option<&str>) -> u32 {
    let Some(text) = variable else { return 1 };
    match text.parse() {
        Ok(factor) if factor > 0 => factor,
        _ => panic!("{VARIABLE} is {text:?}, not a whole number from 1"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, parse, wait_until};

    #[test]
    fn the_factor_is_a_positive_integer() {
        assert_eq!((parse(None), parse(Some("1")), parse(Some("15"))), (1, 1, 15));
        for wrong in ["", "0", "-1", "1.5", "much"] {
            assert!(std::panic::catch_unwind(|| parse(Some(wrong))).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn waiting_returns_the_value_or_times_out() {
        let mut calls = 0;
        let third = || {
            calls += 1;
            (calls == 3).then_some(calls)
        };
        assert_eq!(wait_until("the third look", Duration::from_secs(60), Duration::ZERO, third), 3);
        let never = || wait_until("never", Duration::ZERO, Duration::ZERO, || None::<()>);
        assert!(std::panic::catch_unwind(never).is_err());
    }
}
