//! Polls an app often enough to time its first response.

use std::time::{Duration, Instant};

use anyhow::ensure;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform};
use http::StatusCode;

/// Small compared to the measured times.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until an app responds with this text.
pub(crate) fn wait_for_response(platform: &Platform, name: &str, text: &str) -> anyhow::Result<()> {
    let started_at = Instant::now();
    loop {
        let response = platform.get(name, "/")?;
        if response.status == StatusCode::OK && response.text().trim() == text {
            return Ok(());
        }
        ensure!(started_at.elapsed() < CHANGE_TIMEOUT, "{name} does not answer {text}");
        std::thread::sleep(POLL_INTERVAL);
    }
}
