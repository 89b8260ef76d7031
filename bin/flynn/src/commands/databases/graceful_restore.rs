//! Runs a restore of MySQL or Redis, and notices if it ends in the middle of its changes.
//!
//! The exit status cannot tell: a job that `flynn kill` ends by force has the status 0. So the job prints a line before its
//! first change, and another one once it has said how it leaves the data. The job of an earlier release prints neither.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use flynn_controller_client::Client;
use flynn_types::controller::NewJob;

use crate::attach::{self, Source};
use crate::failure::Failure;

/// How long an interrupted restore may take to leave its database complete.
const GRACE_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// Asks the job for the two lines, which an earlier client would print.
const VARIABLE: &str = "FLYNN_REPORT_CHANGES";
const CHANGING: &[u8] = b"flynn-restore: changing\n";
const SETTLED: &[u8] = b"flynn-restore: settled\n";

const REMEDY: &str = "Restore the file again, or go back to a backup with `flynn resource restore --replace`";

pub(super) async fn run(controller: &Client, app: &str, mut job: NewJob, input: Source) -> Result<(), Failure> {
    job.env.insert(VARIABLE.to_owned(), "true".to_owned());
    let is_changing = Arc::new(AtomicBool::new(false));
    let output = Box::new(JobOutput { line: Vec::new(), is_changing: is_changing.clone(), output: io::stdout() });

    let ended = attach::pipe_with_grace_period(controller, app, job, (input, output), GRACE_PERIOD).await;
    if !is_changing.load(Ordering::Relaxed) {
        return ended;
    }
    Err(Failure::new(match ended {
        Err(Failure::Message { text, .. }) => format!(
            "{text}. The restore had begun to change the data, which is incomplete unless its job finishes: \
             see `flynn ps`. {REMEDY}"
        ),
        _ => format!("the restore was cut off while it was changing the data, which may be incomplete. {REMEDY}"),
    }))
}

/// Passes on all other lines, which are the results of queries in the file.
struct JobOutput<W> {
    line: Vec<u8>,
    is_changing: Arc<AtomicBool>,
    output: W,
}

impl<W: Write> Write for JobOutput<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if !part.ends_with(b"\n") {
                break;
            }

            // A query that was interrupted may have left a part of a line.
            let line = std::mem::take(&mut self.line);
            if line.ends_with(CHANGING) || line.ends_with(SETTLED) {
                self.is_changing.store(line.ends_with(CHANGING), Ordering::Relaxed);
            } else {
                self.output.write_all(&line)?;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_changing_the_data_between_its_two_lines() {
        let mut job = JobOutput { line: Vec::new(), is_changing: Arc::default(), output: Vec::new() };
        for (text, is_changing) in
            [("flynn-restore: cha", false), ("nging\nrow\n", true), ("flynn-restore: settled\n", false)]
        {
            job.write_all(text.as_bytes()).unwrap();
            assert_eq!(job.is_changing.load(Ordering::Relaxed), is_changing, "{text}");
        }
        assert_eq!(job.output, b"row\n");
    }
}
