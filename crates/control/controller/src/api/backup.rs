//! Backups of the cluster, made and recorded.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use chrono::Utc;
use flynn_archive::Writer;
use flynn_archive::backup::{self, DUMPS, Dump};
use flynn_host_client::AttachReceiver;
use flynn_types::controller::{BackupStatus, ClusterBackup, EventType, ExpandedFormation};
use flynn_types::error::{ApiError, with_causes};
use flynn_types::host::attach::{Frame, STREAM_STDOUT};
use sha2::{Digest as _, Sha512};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{info, warn};

use super::job;
use crate::api::endpoints::Endpoints;
use crate::database::NewEvent;
use crate::error::{Error, Result};
use crate::shared::Shared;
use crate::store::{self, HasUuid as _, ReleaseUuid};

/// Pieces on their way to a client that is slower than the disk.
const PIECES: usize = 8;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/backup", "Make a backup; with Accept: application/json, the latest one's record", backup)
        .response::<ClusterBackup>()
}

/// Whoever takes JSON asks for the record of the latest one.
async fn backup(State(shared): State<Shared>, headers: HeaderMap) -> Result<Response> {
    let accepts_json = |value: &header::HeaderValue| value.to_str().is_ok_and(|text| text.contains("json"));
    if headers.get_all(header::ACCEPT).iter().any(accepts_json) {
        return Ok(Json(store::cluster::latest_backup(&mut *shared.sql().await?).await?).into_response());
    }
    let apps = apps(&shared).await?;
    let record = record(&shared, &ClusterBackup::default()).await?;
    let folder = backup::folder(Utc::now());
    let name = format!("attachment; filename=\"{folder}.tar\"");
    let (pieces, body) = mpsc::channel(PIECES);
    // The end is recorded also when the client has gone.
    shared.tasks.spawn(make(shared.clone(), record, folder, apps, pieces));
    let headers = [(header::CONTENT_TYPE, "application/tar"), (header::CONTENT_DISPOSITION, &name)];
    Ok((headers, Body::from_stream(ReceiverStream::new(body))).into_response())
}

/// A new record, or what became of one.
async fn record(shared: &Shared, backup: &ClusterBackup) -> Result<ClusterBackup> {
    let mut change = shared.change().await?;
    let stored = store::cluster::record_backup(change.sql(), backup).await?;
    change.emit(NewEvent::new(EventType::ClusterBackup, &stored.id, &stored));
    change.commit().await?;
    Ok(stored)
}

/// The platform's apps that a restore has to know before there is a database.
async fn apps(shared: &Shared) -> Result<BTreeMap<&'static str, ExpandedFormation>> {
    let mut sql = shared.sql().await?;
    let mut apps = BTreeMap::new();
    for (at, name) in backup::DESCRIBED.into_iter().enumerate() {
        let described = async {
            let app = store::app::get(&mut sql, name).await?;
            let (app_id, release_id) = (app.uuid()?, ReleaseUuid::parse(&app.release_id)?);
            let release = store::release::get(&mut sql, release_id).await?;
            let counts = store::formation::find(&mut sql, app_id, release_id).await?;
            let counts = counts.map(|stored| stored.formation.processes).unwrap_or_default();
            Ok(backup::described(app, release, counts))
        };
        match described.await {
            Ok(app) => drop(apps.insert(name, app)),
            Err(Error::NotFound) if at >= backup::REQUIRED => {}
            Err(Error::NotFound) => {
                return Err(ApiError::internal(format!("a backup needs the app {name:?}, which is not there")).into());
            }
            Err(err) => return Err(err),
        }
    }
    Ok(apps)
}

async fn make(
    shared: Shared,
    begun: ClusterBackup,
    folder: String,
    apps: BTreeMap<&'static str, ExpandedFormation>,
    pieces: mpsc::Sender<io::Result<Bytes>>,
) {
    let (runtime, of_jobs, out) = (Handle::current(), shared.clone(), Sent::to(pieces.clone()));
    let written = tokio::task::spawn_blocking(move || write(&runtime, &of_jobs, &folder, &apps, out)).await;
    let ended = match written.unwrap_or_else(|err| Err(io::Error::other(err))) {
        Ok((sha512, size)) => ClusterBackup { status: BackupStatus::Complete, sha512, size, ..begun },
        Err(err) => ClusterBackup { status: BackupStatus::Error, error: with_causes(&err), ..begun },
    };
    let recorded = record(&shared, &ended).await;
    if let Err(err) = &recorded {
        warn!(backup_id = ended.id, %err, "cannot record the end of a backup");
    }
    info!(backup_id = ended.id, status = ?ended.status, error = ended.error, "a backup has ended");
    if !ended.error.is_empty() {
        // Breaks the connection: what the client has is no whole archive.
        let _ = pieces.send(Err(io::Error::other(ended.error))).await; // it may have gone
    }
}

/// Returns the archive's SHA-512 and size.
fn write(
    runtime: &Handle,
    shared: &Shared,
    folder: &str,
    apps: &BTreeMap<&'static str, ExpandedFormation>,
    mut out: Sent,
) -> io::Result<(String, i64)> {
    let mut archive = Writer::new(&mut out, folder)?;
    archive.json(backup::APPS, apps)?;
    for dump in &DUMPS {
        let Some(job) = dump.kept_job(apps) else { continue };
        let failed = |reason: String| io::Error::other(format!("error dumping {} database: {reason}", dump.what));
        let receiver = runtime.block_on(job::listen(shared, dump.app, job));
        let receiver = receiver.map_err(|err| failed(err.to_string()))?;
        let output = Output { runtime, receiver, rest: Bytes::new(), said: Vec::new(), ended: false };
        add(&mut archive, dump, BufReader::new(output)).map_err(|err| failed(err.to_string()))?;
    }
    archive.finish()?;
    Ok((hex::encode(out.hash.finalize()), out.size))
}

/// Takes a dump over from its job, which tells the length first.
fn add<W: Write>(archive: &mut Writer<W>, dump: &Dump, mut output: impl BufRead) -> io::Result<()> {
    let mut length = String::new();
    output.read_line(&mut length)?;
    let length = length.trim().parse().map_err(|_| io::Error::other(format!("{length:?} is no length of a dump")))?;
    archive.stream(dump.member, length, &mut output)?;
    // Up to the exit status.
    io::copy(&mut output, &mut io::sink()).map(drop)
}

/// What a job writes to its standard output. Its end is an error when the job fails.
struct Output<'a> {
    runtime: &'a Handle,
    receiver: AttachReceiver,
    rest: Bytes,
    /// Last on standard error.
    said: Vec<u8>,
    ended: bool,
}

impl Read for Output<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && !self.ended {
            match self.runtime.block_on(self.receiver.next()).map_err(io::Error::other)? {
                Some(Frame::Data { stream: STREAM_STDOUT, payload }) => self.rest = payload.into(),
                Some(Frame::Data { payload, .. }) if !payload.is_empty() => self.said = payload,
                Some(Frame::Exit(0)) => self.ended = true,
                Some(Frame::Exit(status)) => {
                    let said = String::from_utf8_lossy(&self.said);
                    return Err(io::Error::other(format!("exit status {status}: {}", said.trim())));
                }
                Some(Frame::Error(reason)) => return Err(io::Error::other(reason)),
                Some(_) => {}
                None => return Err(io::Error::other("the host ended the connection before the job did")),
            }
        }
        let taken = self.rest.split_to(buffer.len().min(self.rest.len()));
        buffer[..taken.len()].copy_from_slice(&taken);
        Ok(taken.len())
    }
}

/// What the client gets, counted.
struct Sent {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    hash: Sha512,
    size: i64,
}

impl Sent {
    fn to(pieces: mpsc::Sender<io::Result<Bytes>>) -> Self {
        Self { pieces, hash: Sha512::new(), size: 0 }
    }
}

impl Write for Sent {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.pieces.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the client has gone"))?;
        self.hash.update(bytes);
        self.size += i64::try_from(bytes.len()).unwrap_or_default();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
