//! Resumable attach, whose streams survive reconnects. The daemon relays frames between the client and the job's
//! monitor (`flynn_types::host::resumable`).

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
use super::{AttachTarget, Disconnected, Session};
use crate::jobs::{JobHandle, Runner};

/// How often to check for the monitor of an ended job.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a restarted daemon may take to reconnect to that monitor.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Relays bytes between the client and the job's monitor until either disconnects.
pub(crate) async fn serve_resumable<S>(runner: Arc<Runner>, request: AttachRequest, stream: S)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    let mut reader = FrameReader::new(reader);
    let mut writer = FrameWriter::new(writer);
    let found = match request.job_id.parse::<JobId>() {
        Ok(id) => {
            let session = Session { runner, id, flags: request.flags, size: (request.height, request.width) };
            session.connect_to_monitor(&mut reader, &mut writer).await
        }
        Err(err) => refuse(&mut writer, err.to_string()).await,
    };
    match found {
        Ok(Some(monitor)) => {
            let (buffered, reader) = reader.into_inner();
            let joined = join(reader.unsplit(writer.into_inner()), &buffered, monitor).await;
            debug!(job_id = request.job_id, ?joined, "the connection with the job's client has ended");
        }
        Ok(None) => writer.close().await,
        Err(Disconnected) => debug!(job_id = request.job_id, "the job's client or its monitor is gone"),
    }
}

async fn join<S: AsyncRead + AsyncWrite + Unpin>(client: S, buffered: &[u8], monitor: OwnedFd) -> std::io::Result<()> {
    let monitor = std::os::unix::net::UnixStream::from(monitor);
    monitor.set_nonblocking(true)?;
    let mut monitor = UnixStream::from_std(monitor)?;
    monitor.write_all(buffered).await?;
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
    /// Connects to the job's monitor, and sends the client `Success` or the error.
    async fn connect_to_monitor<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        writer: &mut FrameWriter<W>,
    ) -> Result<Option<OwnedFd>, Disconnected> {
        let (handle, guard) = match self.wait_for_job(reader, writer).await? {
            AttachTarget::Container(_, handle, guard) => (handle, guard),
            AttachTarget::Ended(job) => match self.wait_for_ended_container().await {
                Some(handle) => (handle, None),
                None => return refuse(writer, ended_message(&job)).await,
            },
        };
        let (height, width) = self.size;
        if height > 0 && width > 0 {
            let _ = handle.container.resize(height, width).await; // a terminal of unknown size still works
        }
        let monitor = match handle.container.take_client().await {
            Ok(monitor) => monitor,
            Err(err @ CallError::Refused(_)) => return refuse(writer, format!("host: {err}")).await,
            // The monitor is exiting or now serves the next daemon. The client finds out when it reconnects.
            Err(CallError::Disconnected | CallError::Timeout) => return Err(Disconnected),
        };
        writer.send(Frame::Success).await?;
        drop(guard);
        Ok(Some(monitor))
    }

    /// Returns the container of an ended job while its monitor may still hold output for the client. Waits if a
    /// restarted daemon has not reconnected to it yet.
    async fn wait_for_ended_container(&self) -> Option<JobHandle> {
        let run_dir = self.runner.run_dir(&self.id);
        let found = async {
            loop {
                let handle = self.runner.handles.get(&self.id);
                if handle.is_some() || !run_dir.exists() {
                    return handle;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(RECONNECT_TIMEOUT, found).await.ok().flatten()
    }
}

/// Returns the error for a client that attaches after the job's monitor has exited.
fn ended_message(job: &ActiveJob) -> String {
    match (job.status, &job.error) {
        (JobStatus::Failed, Some(error)) => error.clone(),
        _ => {
            let status = job.exit_status.unwrap_or_default();
            format!("host: the job has ended with status {status}, and what was left of its output is gone")
        }
    }
}
