//! The moment at which an app answers.

use std::time::{Duration, Instant};

use anyhow::ensure;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform};
use http::StatusCode;

/// Between two looks: little beside what is timed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until an app answers with this text.
pub(crate) fn wait(platform: &Platform, name: &str, text: &str) -> anyhow::Result<()> {
    let begin = Instant::now();
    loop {
        let answer = platform.get(name, "/")?;
        if answer.status == StatusCode::OK && answer.text().trim() == text {
            return Ok(());
        }
        ensure!(begin.elapsed() < CHANGE_TIMEOUT, "{name} does not answer {text}");
        std::thread::sleep(POLL_INTERVAL);
    }
}
