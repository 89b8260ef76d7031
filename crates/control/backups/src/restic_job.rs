//! Runs restic in a one-off job of the controller's release. The job's memory and scratch volume then cannot harm the controller.

use std::time::Duration;

use flynn_core::hosts::Host;
use flynn_core::{ApiState, jobs};
use flynn_destination::restic::{Report, Repository, Session, Snapshot, Task};
use flynn_destination::streams::{self, Chunks};
use flynn_store::Result;
use flynn_types::backup::Destination;
use flynn_types::controller::{NewJob, Volume};
use flynn_types::resource::{Resource, ResourceType, Resources};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::failure::failure;
use crate::job::{self, host_with_room};

const APP: &str = "controller";
const SCRATCH: &str = "/data";
/// A restore mounts the new volume as `files` in this directory.
const RESTORE_PARENT: &str = "/restore";
/// restic keeps an index with about 100 bytes for each file and each megabyte, and whole directories while it reads them.
const MEMORY: Resource = Resource { request: Some(256 << 20), limit: Some(2 << 30) };

/// A host needs a moment to delete the scratch volume of a job that has failed.
const ROOM_TIMEOUT: Duration = Duration::from_secs(60);
const ROOM_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Two scratch copies that grow at the same time would each count on the same free space.
static GROWING_COPIES: Semaphore = Semaphore::const_new(1);

async fn wait_for_room(api: &ApiState, files_bytes: u64) -> Result<Host> {
    let deadline = Instant::now() + ROOM_TIMEOUT;
    loop {
        if let Some(host) = host_with_room(api, files_bytes).await? {
            return Ok(host);
        }
        if Instant::now() > deadline {
            return Err(failure(format!("no host has room for a scratch copy of {} MB", files_bytes >> 20)));
        }
        tokio::time::sleep(ROOM_POLL_INTERVAL).await;
    }
}

/// Runs a task that needs no room for files.
pub(crate) async fn run(api: &ApiState, repository: &Repository, task: Task) -> Result<Report> {
    let host = host_with_room(api, 0).await?.ok_or_else(|| failure("no host takes jobs"))?;
    let (session, output) = start(api, &host, repository, task, None, Vec::new()).await?;
    Ok(session.report(output).await?)
}

pub(crate) async fn save(
    api: &ApiState,
    repository: &Repository,
    backup: &str,
    tar: Chunks,
    files_bytes: u64,
) -> Result<Report> {
    let _permit = GROWING_COPIES.acquire().await.map_err(std::io::Error::other)?;
    let host = wait_for_room(api, files_bytes).await?;

    let task = Task::Save { backup: backup.to_owned() };
    let (session, output) = start(api, &host, repository, task, Some(tar), Vec::new()).await?;
    Ok(session.report(output).await?)
}

/// Fills a new volume in place, so a restore needs no scratch copy.
pub(crate) async fn restore(
    api: &ApiState,
    host: &Host,
    volume: &str,
    snapshot: &Snapshot,
    destination: &Destination,
) -> Result<()> {
    let repository = Repository::open(destination, &snapshot.repository)?;
    let task = Task::Restore { snapshot: snapshot.id.clone(), parent: RESTORE_PARENT.to_owned() };
    let volume = Volume { id: volume.to_owned(), path: format!("{RESTORE_PARENT}/files"), ..Volume::default() };

    let (session, output) = start(api, host, &repository, task, None, vec![volume]).await?;
    Ok(session.report(output).await.map(drop)?)
}

/// Returns the files as a tar file. Its first byte comes only once all files are on a scratch volume.
pub(crate) fn export(api: &ApiState, snapshot: &Snapshot, destination: &Destination) -> Chunks {
    let fetching = Box::pin(fetch(api.clone(), snapshot.clone(), destination.clone()));
    stream::once(fetching).map_err(std::io::Error::from).try_flatten().boxed()
}

/// Returns once the scratch copy is complete, so that a slow client keeps no backup waiting.
async fn fetch(api: ApiState, snapshot: Snapshot, destination: Destination) -> Result<Chunks> {
    let _permit = GROWING_COPIES.acquire().await.map_err(std::io::Error::other)?;
    let host = wait_for_room(&api, snapshot.files_bytes).await?;

    let repository = Repository::open(&destination, &snapshot.repository)?;
    let (session, output) =
        start(&api, &host, &repository, Task::Export { snapshot: snapshot.id }, None, Vec::new()).await?;
    let mut tar = session.stream(output).fuse();
    let first = tar.try_next().await?.unwrap_or_default();
    Ok(streams::from_bytes(first).chain(tar).boxed())
}

async fn start(
    api: &ApiState,
    host: &Host,
    repository: &Repository,
    task: Task,
    files: Option<Chunks>,
    volumes: Vec<Volume>,
) -> Result<(Session, Chunks)> {
    let own_ip = std::env::var("EXTERNAL_IP").ok().and_then(|ip| ip.parse().ok());
    let own_ip = own_ip.ok_or_else(|| failure("this controller does not run in a cluster"))?;
    let session = Session::start(repository, task, own_ip).await?;

    let new = NewJob {
        release_id: flynn_instances::release_of(&mut *api.sql().await?, APP).await?.id,
        args: session.command(SCRATCH),
        resources: Resources([(ResourceType::Memory, MEMORY)].into()),
        data: true,
        disable_log: true,
        partition: "background".to_owned(),
        ..NewJob::default()
    };
    let attached = Box::pin(jobs::run_attached_on(api, APP, new, host, volumes)).await?;
    let output = job::connect(attached, session.input(files), |_| {});
    Ok((session, output))
}
