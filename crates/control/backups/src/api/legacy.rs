//! Creates and records cluster backups in the layout of earlier releases, which has no volumes.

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
use flynn_backup::cluster::{self as backup, DUMPS, Dump};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, jobs};
use flynn_endpoints::Endpoints;
use flynn_host_client::AttachReceiver;
use flynn_store as store;
use flynn_store::{NewEvent, Result};
use flynn_types::controller::{BackupStatus, ClusterBackup, EventType, ExpandedFormation};
use flynn_types::error::with_causes;
use flynn_types::host::attach::{Frame, STREAM_STDOUT};
use sha2::{Digest as _, Sha512};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{info, warn};

use crate::system_apps;

/// Chunks that are buffered for a slow client.
const BUFFERED_CHUNKS: usize = 8;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/backup",
            Permission::Cluster,
            "Make a backup; with Accept: application/json, the latest one's record",
            backup,
        )
        .response::<ClusterBackup>()
}

/// Streams a new backup. A client that accepts JSON gets the record of the latest one instead.
async fn backup(State(api): State<ApiState>, caller: Caller, headers: HeaderMap) -> Result<Response> {
    let accepts_json = |value: &header::HeaderValue| value.to_str().is_ok_and(|text| text.contains("json"));
    if headers.get_all(header::ACCEPT).iter().any(accepts_json) {
        return Ok(Json(store::cluster::latest_backup(&mut *api.sql().await?).await?).into_response());
    }
    if caller.component().is_some() {
        return Err(store::forbidden("a component may only read the record of the last backup"));
    }
    let apps = system_apps::describe(&api).await?;
    let record = record(&api, &ClusterBackup::default()).await?;
    let folder = backup::directory_name(Utc::now());
    let name = format!("attachment; filename=\"{folder}.tar\"");
    let (chunks, body) = mpsc::channel(BUFFERED_CHUNKS);
    // A separate task records the result even if the client disconnects.
    api.tasks.spawn(run_backup(api.clone(), record, folder, apps, chunks));
    let headers = [(header::CONTENT_TYPE, "application/tar"), (header::CONTENT_DISPOSITION, &name)];
    Ok((headers, Body::from_stream(ReceiverStream::new(body))).into_response())
}

/// Inserts or updates a backup record.
async fn record(api: &ApiState, backup: &ClusterBackup) -> Result<ClusterBackup> {
    let mut change = api.change().await?;
    let stored = store::cluster::record_backup(change.sql(), backup).await?;
    change.emit(NewEvent::new(EventType::ClusterBackup, &stored.id, &stored));
    change.commit().await?;
    Ok(stored)
}

async fn run_backup(
    api: ApiState,
    running: ClusterBackup,
    folder: String,
    apps: BTreeMap<&'static str, ExpandedFormation>,
    chunks: mpsc::Sender<io::Result<Bytes>>,
) {
    let runtime = Handle::current();
    let writer_api = api.clone();
    let out = ResponseWriter::new(chunks.clone());
    let written = flynn_tasks::blocking(move || write(&runtime, &writer_api, &folder, &apps, out)).await;
    let finished = match written.flatten() {
        Ok((sha512, size)) => ClusterBackup { status: BackupStatus::Complete, sha512, size, ..running },
        Err(err) => ClusterBackup { status: BackupStatus::Error, error: with_causes(&err), ..running },
    };
    let recorded = record(&api, &finished).await;
    if let Err(err) = &recorded {
        warn!(backup_id = finished.id, %err, "cannot record the result of a backup");
    }
    info!(backup_id = finished.id, status = ?finished.status, error = finished.error, "backup finished");
    if !finished.error.is_empty() {
        // Aborts the connection, so that the client notices that its archive is incomplete.
        let _ = chunks.send(Err(io::Error::other(finished.error))).await; // the client may have disconnected
    }
}

/// Returns the archive's SHA-512 and size.
fn write(
    runtime: &Handle,
    api: &ApiState,
    folder: &str,
    apps: &BTreeMap<&'static str, ExpandedFormation>,
    mut out: ResponseWriter,
) -> io::Result<(String, i64)> {
    let mut archive = Writer::new(&mut out, folder)?;
    archive.json(backup::APPS, apps)?;
    for dump in &DUMPS {
        let Some(job) = dump.spooled_job(apps) else { continue };
        let failed = |reason: String| io::Error::other(format!("error dumping {} database: {reason}", dump.what));
        let receiver = runtime.block_on(jobs::run_for_output(api, dump.app, job));
        let receiver = receiver.map_err(|err| failed(err.to_string()))?;
        let output = JobOutput { runtime, receiver, rest: Bytes::new(), last_stderr: Vec::new(), finished: false };
        add_dump(&mut archive, dump, BufReader::new(output)).map_err(|err| failed(err.to_string()))?;
    }
    archive.finish()?;
    Ok((hex::encode(out.hash.finalize()), out.size))
}

/// Copies a dump from the output of its job, which prints the length first.
fn add_dump<W: Write>(archive: &mut Writer<W>, dump: &Dump, mut output: impl BufRead) -> io::Result<()> {
    let mut length = String::new();
    output.read_line(&mut length)?;
    let length =
        length.trim().parse().map_err(|_| io::Error::other(format!("{length:?} is not a valid dump length")))?;
    archive.stream(dump.member, length, &mut output)?;
    // Reads on until the exit status arrives.
    io::copy(&mut output, &mut io::sink()).map(drop)
}

/// Reads a job's standard output. Returns an error instead of EOF if the job fails.
struct JobOutput<'a> {
    runtime: &'a Handle,
    receiver: AttachReceiver,
    rest: Bytes,
    last_stderr: Vec<u8>,
    finished: bool,
}

impl Read for JobOutput<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && !self.finished {
            match self.runtime.block_on(self.receiver.next()).map_err(io::Error::other)? {
                Some(Frame::Data { stream: STREAM_STDOUT, payload }) => self.rest = payload.into(),
                Some(Frame::Data { payload, .. }) if !payload.is_empty() => self.last_stderr = payload,
                Some(Frame::Exit(0)) => self.finished = true,
                Some(Frame::Exit(status)) => {
                    let last_stderr = String::from_utf8_lossy(&self.last_stderr);
                    return Err(io::Error::other(format!("exit status {status}: {}", last_stderr.trim())));
                }
                Some(Frame::Error(reason)) => return Err(io::Error::other(reason)),
                Some(_) => {}
                None => return Err(io::Error::other("the host closed the connection before the job exited")),
            }
        }
        let chunk = self.rest.split_to(buffer.len().min(self.rest.len()));
        buffer[..chunk.len()].copy_from_slice(&chunk);
        Ok(chunk.len())
    }
}

/// Sends the archive to the client, and computes its hash and size.
struct ResponseWriter {
    chunks: mpsc::Sender<io::Result<Bytes>>,
    hash: Sha512,
    size: i64,
}

impl ResponseWriter {
    fn new(chunks: mpsc::Sender<io::Result<Bytes>>) -> Self {
        Self { chunks, hash: Sha512::new(), size: 0 }
    }
}

impl Write for ResponseWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let result = self.chunks.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        result.map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the client disconnected"))?;
        self.hash.update(bytes);
        self.size += i64::try_from(bytes.len()).unwrap_or_default();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
