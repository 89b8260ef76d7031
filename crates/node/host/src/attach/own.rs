//! A job's own client, whose streams outlive its connections: its frames are between it and the job's monitor
//! (`flynn_types::host::lasting`).

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use flynn_container::CallError;
use flynn_types::host::attach::Frame;
use flynn_types::host::{ActiveJob, AttachRequest, JobStatus};
use flynn_types::id::JobId;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tracing::debug;

use super::io::{FrameReader, FrameWriter};
use super::{Disconnected, Point, Session};
use crate::jobs::{Live, Runner};

/// Between two looks for the monitor of a job that has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a daemon that has just started may take to find it again.
const FIND_TIMEOUT: Duration = Duration::from_secs(30);

/// Joins a job's own client with the job's monitor, until either ends the connection.
pub(crate) async fn serve_own<S>(runner: Arc<Runner>, request: AttachRequest, stream: S)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    let (mut reader, mut writer) = (FrameReader::new(reader), FrameWriter::new(writer));
    let found = match request.job_id.parse::<JobId>() {
        Ok(id) => {
            let session = Session { runner, id, flags: request.flags, size: (request.height, request.width) };
            session.find_monitor(&mut reader, &mut writer).await
        }
        Err(err) => refuse(&mut writer, err.to_string()).await,
    };
    match found {
        Ok(Some(monitor)) => {
            let (early, reader) = reader.into_rest();
            let joined = join(reader.unsplit(writer.into_rest()), &early, monitor).await;
            debug!(job_id = request.job_id, ?joined, "the connection with the job's client has ended");
        }
        Ok(None) => writer.close().await,
        Err(Disconnected) => debug!(job_id = request.job_id, "the job's client or its monitor is gone"),
    }
}

async fn join<S: AsyncRead + AsyncWrite + Unpin>(client: S, early: &[u8], monitor: OwnedFd) -> std::io::Result<()> {
    let monitor = std::os::unix::net::UnixStream::from(monitor);
    monitor.set_nonblocking(true)?;
    let mut monitor = UnixStream::from_std(monitor)?;
    monitor.write_all(early).await?;
    flynn_http::join(client, monitor).await
}

async fn refuse<W: AsyncWrite + Unpin>(
    writer: &mut FrameWriter<W>,
    reason: String,
) -> Result<Option<OwnedFd>, Disconnected> {
    writer.send(Frame::Error(reason)).await?;
    Ok(None)
}

impl Session {
    /// A connection with the job's monitor. The client is told that it is there, or why there is none.
    async fn find_monitor<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        writer: &mut FrameWriter<W>,
    ) -> Result<Option<OwnedFd>, Disconnected> {
        let (live, turn) = match self.find(reader, writer).await? {
            Point::Container(_, live, turn) => (live, turn),
            Point::Past(job) => match self.left_behind().await {
                Some(live) => (live, None),
                None => return refuse(writer, ending(&job)).await,
            },
        };
        let (height, width) = self.size;
        if height > 0 && width > 0 {
            let _ = live.container.resize(height, width).await; // a terminal of unknown size still works
        }
        let monitor = match live.container.take_client().await {
            Ok(monitor) => monitor,
            Err(err @ CallError::Refused(_)) => return refuse(writer, format!("host: {err}")).await,
            // Just now it ends, or belongs to the next daemon: who comes again learns which.
            Err(CallError::Disconnected | CallError::Timeout) => return Err(Disconnected),
        };
        writer.send(Frame::Success).await?;
        drop(turn);
        Ok(Some(monitor))
    }

    /// The container of an ended job, as long as its monitor may have something for the client. A daemon that has just
    /// started may have to find it first.
    async fn left_behind(&self) -> Option<Live> {
        let run_dir = self.runner.run_dir(&self.id);
        let found = async {
            loop {
                let live = self.runner.live.get(&self.id);
                if live.is_some() || !run_dir.exists() {
                    return live;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(FIND_TIMEOUT, found).await.ok().flatten()
    }
}

/// What can still be told of a job whose monitor is gone.
fn ending(job: &ActiveJob) -> String {
    match (job.status, &job.error) {
        (JobStatus::Failed, Some(error)) => error.clone(),
        _ => {
            let status = job.exit_status.unwrap_or_default();
            format!("host: the job has ended with status {status}, and what was left of its output is gone")
        }
    }
}
