//! One-off jobs whose output somebody reads.

use std::time::Duration;

use flynn_controller_client::{Client, ClientError};
use flynn_http::{Attached, Attachment, Detached};
use flynn_types::controller::NewJob;
use flynn_types::host::attach::Frame;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::output::Output;

/// Why nobody knows how a job ended.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    #[error("start the job")]
    Start(#[source] ClientError),
    #[error("the connection to it is lost, as when its host fails: push again")]
    Lost(#[from] Detached),
    #[error("it said nothing for {} minutes", .0.as_secs() / 60)]
    Silent(Duration),
    /// Its host's words.
    #[error("{0}")]
    Host(String),
}

/// Runs a job to its end and prints what it says; returns its exit status. It goes on over lost connections. One that says
/// nothing for longer than `patience` is given up.
pub(crate) async fn run(
    controller: &Client,
    app: &str,
    job: &NewJob,
    patience: Duration,
    out: &Output,
) -> Result<i32, JobError> {
    let mut job = controller.join_job(app, job).await.map_err(JobError::Start)?;
    let ended = follow(&mut job, patience, out).await;
    job.leave().await;
    ended
}

async fn follow<S>(job: &mut Attachment<S>, patience: Duration, out: &Output) -> Result<i32, JobError>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    loop {
        let happened = tokio::time::timeout(patience, job.next()).await;
        match happened.map_err(|_| JobError::Silent(patience))?? {
            Attached::Frame(Frame::Data { payload, .. }) => out.copy(&payload),
            Attached::Frame(Frame::Exit(status)) => return Ok(status),
            Attached::Frame(Frame::Error(reason)) => return Err(JobError::Host(reason)),
            Attached::Frame(Frame::Success | Frame::Waiting | Frame::Signal(_) | Frame::Resize { .. })
            | Attached::Room => {}
            Attached::Away => out.say("-----> The connection to the job is lost; trying to get it back..."),
            Attached::Back => out.say("-----> The job is there again"),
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
    async fn a_job_that_hangs_is_given_up_and_one_that_talks_is_not() {
        let (patience, (mut job, connection)) = (Duration::from_millis(500), tokio::io::duplex(1 << 16));
        let out = Output::plain(std::io::sink());
        let followed = tokio::spawn({
            let out = out.clone();
            async move { follow(&mut Attachment::plain(connection), patience, &out).await }
        });
        for _ in 0..3 {
            tokio::time::sleep(patience / 2).await;
            let frame = Frame::Data { stream: STREAM_STDOUT, payload: b"x".to_vec() };
            job.write_all(&frame.encode()).await.unwrap();
        }
        let err = followed.await.unwrap().unwrap_err();
        assert_eq!((err.to_string().as_str(), out.kept()), ("it said nothing for 0 minutes", b"xxx".to_vec()));
    }
}
