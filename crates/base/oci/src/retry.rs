//! Decides whether a failed registry request is repeated, and when. Pure.

use std::time::{Duration, SystemTime};

use flynn_tasks::exponential_delay;
use http::StatusCode;

/// Docker also tries a download five times.
const MAX_ATTEMPTS: u32 = 5;
const FIRST_DELAY: Duration = Duration::from_millis(500);
/// A person waits for the pull. If the registry asks for a longer pause, the pull fails at once.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Whether the same request may succeed later.
pub(crate) fn is_transient(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
}

/// Returns the pause after this many failures in a row, or `None` to give up. `retry_after` is the response's header.
pub(crate) fn delay(failures: u32, retry_after: Option<&str>, now: SystemTime) -> Option<Duration> {
    let requested = retry_after.and_then(|text| match text.trim().parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => Some(httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default()),
    });
    let delay = requested.unwrap_or_else(|| exponential_delay(FIRST_DELAY, MAX_DELAY, failures.saturating_sub(1)));
    (failures < MAX_ATTEMPTS && delay <= MAX_DELAY).then_some(delay)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_registry_sets_the_pause_within_limits() {
        let now = httpdate::parse_http_date("Fri, 25 Dec 2026 10:00:00 GMT").unwrap();
        for (failures, retry_after, millis) in [
            (1, None, Some(500)),
            (4, None, Some(4000)),
            (5, None, None),
            (1, Some("7"), Some(7000)),
            (1, Some("Fri, 25 Dec 2026 10:00:09 GMT"), Some(9000)),
            (1, Some("Fri, 25 Dec 2026 09:00:00 GMT"), Some(0)),
            (1, Some("21600"), None),
            (2, Some("soon"), Some(1000)),
        ] {
            assert_eq!(delay(failures, retry_after, now), millis.map(Duration::from_millis), "{retry_after:?}");
        }
    }
}
