//! What a job that ended has said last, for messages that tell why it did.

use std::time::Duration;

use tracing::debug;

use crate::Client;

const LINES: usize = 10;
/// Longest line in characters.
const LINE_LENGTH: usize = 500;
/// What is not known within this is left out.
const TIMEOUT: Duration = Duration::from_secs(5);
/// From the end of a job until its output has arrived, if there is any.
const DELAY: Duration = Duration::from_millis(500);

impl Client {
    /// The last lines of a job's output below a headline; nothing if it had none or nobody knows.
    pub async fn last_words(&self, app: &str, job: &str) -> Vec<String> {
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
        let shown = lines.iter().map(|line| format!("  {}", line.chars().take(LINE_LENGTH).collect::<String>()));
        std::iter::once(format!("the last lines of job {job}:")).chain(shown).collect()
    }
}
