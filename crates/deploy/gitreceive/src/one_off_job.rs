//! Runs a one-off job and streams its output to the user.

use std::time::Duration;

use flynn_controller_client::{Client, ClientError};
use flynn_http::{Attached, Attachment, Detached};
use flynn_types::controller::NewJob;
use flynn_types::host::attach::Frame;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use crate::progress_output::Output;

const SIGKILL: u32 = 9;
const SIGTERM: u32 = 15;
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a job has no exit status.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    #[error("start the job")]
    Start(#[source] ClientError),
    #[error("the connection to it is lost, as when its host fails: push again")]
    Lost(#[from] Detached),
    #[error("it printed nothing for {} minutes", .0.as_secs() / 60)]
    Idle(Duration),
    #[error("it was stopped at the team's time limit for builds")]
    Overdue,
    /// An error that the job's host reported.
    #[error("{0}")]
    Host(String),
}

/// When a job is given up and stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timeout {
    /// After it has printed nothing for this long.
    Idle(Duration),
    At(Instant),
}

/// Runs a job, prints its output and returns its exit status. Reconnects after a lost connection. `purpose` names the
/// job to the user, as in "the build".
pub(crate) async fn run(
    controller: &Client,
    app: &str,
    job: &NewJob,
    purpose: &str,
    timeout: Timeout,
    out: &Output,
) -> Result<i32, JobError> {
    out.waits_for(&format!("a host to load the image for {purpose}"));
    let mut job = controller.run_attached(app, job).await.map_err(JobError::Start)?;

    out.waits_for(purpose);
    let result = follow(&mut job, timeout, out).await;
    if matches!(result, Err(JobError::Overdue)) {
        stop(&mut job, out).await;
    }
    job.leave().await;
    result
}

/// A release command outlives its client. It must end here, because the next push would start a second one beside it.
async fn stop<S>(job: &mut Attachment<S>, out: &Output)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    for signal in [SIGTERM, SIGKILL] {
        job.send(&Frame::Signal(signal));
        if !matches!(follow(job, Timeout::At(Instant::now() + STOP_TIMEOUT), out).await, Err(JobError::Overdue)) {
            return;
        }
    }
}

async fn follow<S>(job: &mut Attachment<S>, timeout: Timeout, out: &Output) -> Result<i32, JobError>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    loop {
        let (deadline, late) = match timeout {
            Timeout::Idle(time) => (Instant::now() + time, JobError::Idle(time)),
            Timeout::At(deadline) => (deadline, JobError::Overdue),
        };
        // The deadline comes first, because a job that prints without a pause always has another event.
        let event = tokio::select! {
            biased;
            () = tokio::time::sleep_until(deadline) => return Err(late),
            event = job.next() => event?,
        };
        match event {
            Attached::Frame(Frame::Data { payload, .. }) => out.copy(&payload),
            Attached::Frame(Frame::Exit(status)) => return Ok(status),
            Attached::Frame(Frame::Error(reason)) => return Err(JobError::Host(reason)),
            Attached::Frame(Frame::Success | Frame::Waiting | Frame::Signal(_) | Frame::Resize { .. })
            | Attached::Room => {}
            Attached::Away => out.print_line("-----> The connection to the job is lost; trying to get it back..."),
            Attached::Back => out.print_line("-----> The job is there again"),
        }
        job.finish(job.received());
    }
}

#[cfg(test)]
mod tests {
    use flynn_types::host::attach::STREAM_STDOUT;
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn only_a_silent_job_times_out() {
        let idle_timeout = Duration::from_millis(500);
        let (mut job, connection) = tokio::io::duplex(1 << 16);
        let out = Output::plain(std::io::sink());
        let followed = tokio::spawn({
            let out = out.clone();
            async move { follow(&mut Attachment::plain(connection), Timeout::Idle(idle_timeout), &out).await }
        });
        for _ in 0..3 {
            tokio::time::sleep(idle_timeout / 2).await;
            let frame = Frame::Data { stream: STREAM_STDOUT, payload: b"x".to_vec() };
            job.write_all(&frame.encode()).await.unwrap();
        }
        let err = followed.await.unwrap().unwrap_err();
        assert_eq!((err.to_string().as_str(), out.transcript()), ("it printed nothing for 0 minutes", b"xxx".to_vec()));
    }
}
