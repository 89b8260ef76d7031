//! The files of volumes for cluster backups, and the backups that this host keeps.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use flynn_http::Failure;
use flynn_types::error::ApiError;
use flynn_volume::{Exactness, ExportFormat, VolumeManager};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio_util::io::{ReaderStream, StreamReader, SyncIoBridge};

use super::error::failure;
use crate::host::Host;
use crate::jobs::JobsOfVolume;

const BUFFER_BYTES: usize = 256 << 10;
/// How long the response's status waits for the first byte of a volume. Clients give up after 30 s.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(20);

type Node = State<Arc<Host>>;

fn reader_of(body: Body) -> impl Read + Send {
    SyncIoBridge::new(StreamReader::new(body.into_data_stream().map_err(io::Error::other).fuse()))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ExportQuery {
    exact: bool,
    tar: bool,
}

pub(super) async fn export_volume(
    State(host): Node,
    Path(id): Path<String>,
    Query(query): Query<ExportQuery>,
) -> Result<Body, Failure> {
    let volumes = host.runner().volumes.clone();
    volumes.check(&id).map_err(failure)?;
    let users = JobsOfVolume::new(host.runner(), &id);
    let exactness = if query.exact { Exactness::Required } else { Exactness::Preferred };
    let format = if query.tar { ExportFormat::Tar } else { ExportFormat::Stream };

    // The task outlives the request, so that it removes its snapshot.
    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let sending = tokio::spawn(async move {
        let sent = volumes.export(&id, users, exactness, format, SyncIoBridge::new(writer)).await;
        sent.inspect_err(|err| {
            tracing::warn!(volume_id = id, err = err as &dyn std::error::Error, "cannot back up a volume")
        })
    });

    // A stream that breaks cannot say why, so an early failure becomes the response.
    let mut reader = BufReader::new(reader);
    if query.exact && matches!(tokio::time::timeout(FIRST_BYTE_TIMEOUT, reader.fill_buf()).await, Ok(Ok([]))) {
        sending.await.map_err(|err| ApiError::internal(err.to_string()))?.map_err(failure)?;
        return Ok(Body::empty());
    }

    let end = sending.map(|sent| sent?.map(|()| Bytes::new()).map_err(io::Error::other));
    Ok(Body::from_stream(ReaderStream::with_capacity(reader, BUFFER_BYTES).chain(end.into_stream())))
}

pub(super) async fn used_bytes(State(host): Node, Path(id): Path<String>) -> Result<Json<u64>, Failure> {
    host.runner().volumes.used_bytes(&id).await.map(Json).map_err(failure)
}

pub(super) async fn import_volume(State(host): Node, Path(id): Path<String>, body: Body) -> Result<(), Failure> {
    if let Some(job) = host.runner().registry.user_of_volume(&id) {
        return Err(ApiError::conflict(format!("volume {id} is used by job {job}")).into());
    }
    host.runner().volumes.import(&id, reader_of(body)).await.map_err(failure)
}

async fn on_disk<T: Send + 'static>(
    host: &Host,
    work: impl FnOnce(VolumeManager) -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let volumes = host.runner().volumes.clone();
    let done = flynn_tasks::blocking(move || work(volumes)).await.flatten();
    match done {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Err(ApiError::object_not_found("no such backup").into()),
        done => Ok(done.map_err(|err| ApiError::conflict(format!("cannot use the file of the backup: {err}")))?),
    }
}

pub(super) async fn room(State(host): Node) -> Result<Json<u64>, Failure> {
    on_disk(&host, |volumes| volumes.room_for_backup()).await.map(Json)
}

pub(super) async fn store(State(host): Node, Path(id): Path<String>, body: Body) -> Result<(), Failure> {
    let input = reader_of(body);
    on_disk(&host, move |volumes| volumes.store_backup(&id, input)).await
}

pub(super) async fn read(State(host): Node, Path(id): Path<String>) -> Result<Body, Failure> {
    let file = on_disk(&host, move |volumes| std::fs::File::open(volumes.backup_path(&id)?)).await?;
    Ok(Body::from_stream(ReaderStream::with_capacity(tokio::fs::File::from_std(file), BUFFER_BYTES)))
}

pub(super) async fn delete(State(host): Node, Path(id): Path<String>) -> Result<(), Failure> {
    on_disk(&host, move |volumes| volumes.delete_backup(&id)).await
}
