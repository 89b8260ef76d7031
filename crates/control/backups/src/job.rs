//! Runs a database's tools in a one-off job, between two streams.

use std::io;

use flynn_core::hosts::{self, Host};
use flynn_core::{ApiState, jobs};
use flynn_destination::streams::{self, Chunks};
use flynn_host_client::{AttachReceiver, AttachSender};
use flynn_store::Result;
use flynn_types::controller::NewJob;
use flynn_types::host::attach::{Frame, STREAM_STDIN, STREAM_STDOUT};
use futures_util::TryStreamExt as _;
use tokio::sync::mpsc;

const MAX_FRAME_BYTES: usize = 32 << 10;
const MAX_MESSAGE_BYTES: usize = 1500;

/// Runs a subcommand of `flynn-system` in the image of a database server, with an empty volume. Prefers the host with the most room.
pub(crate) async fn run_tool(
    api: &ApiState,
    server: &str,
    words: &[&str],
    env: &[(&str, &str)],
    input: Chunks,
) -> Result<Chunks> {
    let job = NewJob {
        release_id: flynn_instances::release_of(&mut *api.sql().await?, server).await?.id,
        args: [&["/bin/flynn-system"], words].concat().into_iter().map(str::to_owned).collect(),
        env: env.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        data: true,
        disable_log: true,
        partition: "background".to_owned(),
        ..NewJob::default()
    };

    // The job may unpack a whole server. It ends by itself before it fills the disk.
    if let Ok(Some(host)) = host_with_room(api, 0).await
        && let Ok(started) = Box::pin(jobs::run_attached_on(api, server, job.clone(), &host, Vec::new())).await
    {
        return Ok(connect(started, input, |_| {}));
    }
    run(api, server, job, input, |_| {}).await
}

/// Returns the host with the most room, if a scratch copy of this size leaves a tenth of its disk free.
pub(crate) async fn host_with_room(api: &ApiState, files_bytes: u64) -> Result<Option<Host>> {
    let space = hosts::disk_space(api).await?;
    let mut rooms = Vec::new();
    for host in hosts::all(api).await?.into_iter().filter(|host| !host.is_draining) {
        rooms.extend(space.get(&host.id).map(|disk| (disk.spare(), host)));
    }

    let best = rooms.into_iter().max_by_key(|(spare_bytes, _)| *spare_bytes);
    Ok(best.filter(|(spare_bytes, _)| *spare_bytes >= files_bytes).map(|(_, host)| host))
}

/// Returns the job's output, which fails if the input or the job does. `note` gets the job's messages.
pub(crate) async fn run(
    api: &ApiState,
    app: &str,
    job: NewJob,
    input: Chunks,
    note: impl Fn(&[u8]) + Send + 'static,
) -> Result<Chunks> {
    Ok(connect(jobs::run_attached(api, app, job).await?, input, note))
}

/// Like [`run`], for a job that has started.
pub(crate) fn connect(
    ((sender, receiver), guard): (jobs::Connection, jobs::StopGuard),
    input: Chunks,
    note: impl Fn(&[u8]) + Send + 'static,
) -> Chunks {
    streams::from_task(|output| async move {
        let mut guard = guard;
        tokio::select! {
            fed = feed(sender, input) => fed?,
            ended = listen(receiver, output.0, note) => ended?,
        }
        guard.disarmed = true;
        drop(guard);
        Ok(())
    })
}

/// Returns only if the input fails. A job that has stopped reading gives its reason with its exit status.
async fn feed(mut job: AttachSender, mut input: Chunks) -> io::Result<()> {
    'sending: while let Some(chunk) = input.try_next().await? {
        for payload in chunk.chunks(MAX_FRAME_BYTES) {
            if job.send(Frame::Data { stream: STREAM_STDIN, payload: payload.to_vec() }).await.is_err() {
                break 'sending;
            }
        }
    }
    let _ = job.send(Frame::Data { stream: STREAM_STDIN, payload: Vec::new() }).await;
    std::future::pending().await
}

async fn listen(mut job: AttachReceiver, output: mpsc::Sender<bytes::Bytes>, note: impl Fn(&[u8])) -> io::Result<()> {
    let mut messages = Vec::new();
    loop {
        match job.next().await.map_err(io::Error::other)? {
            Some(Frame::Data { stream: STREAM_STDOUT, payload }) => {
                output.send(payload.into()).await.map_err(io::Error::other)?
            }
            Some(Frame::Data { payload, .. }) if !payload.is_empty() => {
                note(&payload);
                messages.extend(payload);
                messages.drain(..messages.len().saturating_sub(MAX_MESSAGE_BYTES));
            }
            Some(Frame::Exit(0)) => return Ok(()),
            Some(Frame::Exit(status)) => {
                return Err(io::Error::other(format!(
                    "unexpected command exit status {status}: {}",
                    String::from_utf8_lossy(&messages).trim()
                )));
            }
            Some(Frame::Error(reason)) => return Err(io::Error::other(reason)),
            Some(_) => {}
            None => return Err(io::Error::other("the host closed the connection before the job exited")),
        }
    }
}
