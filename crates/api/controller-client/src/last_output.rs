//! The last output of a job, for messages that explain why it exited.

use std::time::Duration;

use tracing::debug;

use crate::Client;

const LINES: usize = 10;
/// Longest line in characters.
const LINE_LENGTH: usize = 500;
/// The message omits output that does not arrive in time.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Output reaches the log aggregator shortly after the job's exit.
const DELAY: Duration = Duration::from_millis(500);

impl Client {
    /// Returns the last lines of a job's output under a heading. Returns nothing if there are none or they are
    /// unavailable.
    pub async fn last_output(&self, app: &str, job: &str) -> Vec<String> {
        let lines = async {
            match self.log_lines(app, job, LINES).await {
                Ok(lines) if lines.is_empty() => {
                    tokio::time::sleep(DELAY).await;
                    self.log_lines(app, job, LINES).await
                }
                answer => answer,
            }
        };
        let lines = match tokio::time::timeout(TIMEOUT, lines).await {
            Ok(Ok(lines)) => lines,
            Ok(Err(err)) => {
                debug!(%err, job, "the output of a job cannot be read");
                return Vec::new();
            }
            Err(_) => return Vec::new(),
        };
        if lines.is_empty() {
            return lines;
        }
        let on_event = lines.iter().map(|line| format!("  {}", line.chars().take(LINE_LENGTH).collect::<String>()));
        std::iter::once(format!("the last lines of job {job}:")).chain(on_event).collect()
    }

    #[deprecated = "renamed to `last_output`"]
    pub async fn last_words(&self, app: &str, job: &str) -> Vec<String> {
        self.last_output(app, job).await
    }
}
