//! Backups of a cluster: `pg_dumpall`, with the files that are on volumes added as large objects.
//!
//! Existing clients back a cluster up with `pg_dumpall` alone, so our PostgreSQL image installs this wrapper under that
//! name. It streams the dump through and, before the trailer, inserts SQL that stores each blob as a large object. A
//! restored cluster finds all files in its database.
//!
//! `pg_dumpall` does not report when it takes the snapshot of the blob store's database. So no blob is removed from a
//! volume during the backup ([`rows::BACKUP_LOCK`]), every blob that the snapshot may refer to is added, and the SQL
//! updates only the dumped files that do refer to one.

use std::io;
use std::process::{ExitStatus, Stdio};

use base64::Engine as _;
use chrono::{DateTime, Utc};
use flynn_discoverd_client::{Client, DiscoverdError};
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;
use sqlx::postgres::PgConnectOptions;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::process::Command;
use uuid::Uuid;

use crate::backend::volumes::rows::{self, BACKUP_LOCK};
use crate::backend::volumes::{hash_chunk, peer};
use crate::backend::{CHUNK_SIZE, POSTGRES};
use crate::digest::HashAlgorithm;
use crate::error::Error;
use crate::incoming::Hasher;

/// The end of a complete dump. Clients look for it in the last bytes.
const DUMP_TRAILER: &[u8] = b"--\n-- PostgreSQL database cluster dump complete\n--\n\n";
/// Blobs that are looked up at once.
const PAGE_SIZE: i64 = 500;

/// The blob store's service metadata in discovery. It names the database if files are on volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ServiceMeta {
    database: String,
}

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("ask discovery for the database of the blob store")]
    Discovery(#[from] DiscoverdError),
    #[error("the database {0:?} of the blob store has a name that psql would not take")]
    Name(String),
    #[error("ask the database of the blob store")]
    Database(#[from] sqlx::Error),
    #[error("run pg_dumpall")]
    Run(#[source] io::Error),
    #[error("pg_dumpall has failed: {0}")]
    Failed(ExitStatus),
    #[error("the output of pg_dumpall is truncated")]
    Truncated,
    #[error("write the dump")]
    Write(#[source] io::Error),
    #[error("read the content {content} of a file: without it the backup would not be whole")]
    Content {
        content: Uuid,
        #[source]
        err: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// Publishes the name of the blob store's database. Without it, backups lack the files on volumes.
pub(crate) async fn announce(discovery: &Client, service: &str, database: &str) -> Result<(), DiscoverdError> {
    let meta = Some(ServiceMeta { database: database.to_owned() });
    let change = |old: Option<Option<ServiceMeta>>| (old.flatten() != meta).then(|| meta.clone());
    discovery.document(service).update(change).await?;
    Ok(())
}

/// Returns the database of a blob store that has files on volumes.
pub async fn database_with_files(discovery: &Client) -> Result<Option<String>, BackupError> {
    let meta = discovery.document::<Option<ServiceMeta>>(crate::serve::SERVICE).read().await?;
    Ok(meta.and_then(|meta| meta.value).map(|meta| meta.database))
}

/// Runs `pg_dumpall` and writes its output, extended by the SQL that `appendix` writes, and by the files of the blob store if it has
/// a `database`.
///
/// # Errors
/// Fails if anything is missing. `output` then lacks the trailer of a complete dump.
pub async fn dump_with_files<W: AsyncWrite + Unpin>(
    pg_dumpall: Command,
    database: Option<&PgConnectOptions>,
    appendix: impl AsyncFnOnce(&mut W) -> io::Result<()>,
    output: &mut W,
) -> Result<(), BackupError> {
    match database {
        Some(database) => copy_dump_and_files(pg_dumpall, database, output).await?,
        None => copy_dump(pg_dumpall, output).await?,
    }
    appendix(output).await.map_err(BackupError::Write)?;
    output.write_all(DUMP_TRAILER).await.map_err(BackupError::Write)?;
    output.flush().await.map_err(BackupError::Write)
}

async fn copy_dump_and_files(
    pg_dumpall: Command,
    database: &PgConnectOptions,
    output: &mut (impl AsyncWrite + Unpin),
) -> Result<(), BackupError> {
    let name = database.get_database().unwrap_or_default();
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Err(BackupError::Name(name.to_owned()));
    }
    let mut connection = flynn_database::connect(database).await?;
    // A session lock is released even if this process is killed.
    let lock = "SELECT pg_advisory_lock_shared($1, $2)";
    sqlx::query(lock).bind(BACKUP_LOCK.0).bind(BACKUP_LOCK.1).execute(&mut connection).await?;
    let started_at = sqlx::query_scalar("SELECT clock_timestamp()").fetch_one(&mut connection).await?;
    copy_dump(pg_dumpall, output).await?;
    add_files(&mut connection, name, started_at, output).await?;
    // If the connection broke meanwhile, the lock was lost and blobs may be missing.
    sqlx::query("SELECT 1").execute(&mut connection).await?;
    Ok(())
}

/// Copies the dump without its trailer.
async fn copy_dump(mut pg_dumpall: Command, output: &mut (impl AsyncWrite + Unpin)) -> Result<(), BackupError> {
    let mut child = pg_dumpall.stdout(Stdio::piped()).kill_on_drop(true).spawn().map_err(BackupError::Run)?;
    let stdout = child.stdout.take().ok_or_else(|| BackupError::Run(io::ErrorKind::BrokenPipe.into()))?;
    let trailer = copy_without_trailer(stdout, output).await?;
    let status = child.wait().await.map_err(BackupError::Run)?;
    if !status.success() {
        return Err(BackupError::Failed(status));
    }
    if trailer == DUMP_TRAILER { Ok(()) } else { Err(BackupError::Truncated) }
}

/// Copies `input` to `output`, except for as many final bytes as [`DUMP_TRAILER`] has. Returns those.
async fn copy_without_trailer(
    mut input: impl AsyncRead + Unpin,
    output: &mut (impl AsyncWrite + Unpin),
) -> Result<Vec<u8>, BackupError> {
    let mut buffer = Vec::with_capacity(CHUNK_SIZE + DUMP_TRAILER.len());
    loop {
        let length = input.read_buf(&mut buffer).await.map_err(BackupError::Run)?;
        if length == 0 {
            return Ok(buffer);
        }
        let passed = buffer.len().saturating_sub(DUMP_TRAILER.len());
        output.write_all(&buffer[..passed]).await.map_err(BackupError::Write)?;
        buffer.drain(..passed);
        buffer.reserve(CHUNK_SIZE);
    }
}

/// Writes SQL that stores the blobs on volumes as large objects.
async fn add_files(
    connection: &mut PgConnection,
    database: &str,
    started_at: DateTime<Utc>,
    output: &mut (impl AsyncWrite + Unpin),
) -> Result<(), BackupError> {
    let owner = "SELECT quote_ident(tableowner) FROM pg_tables WHERE schemaname = 'public' AND tablename = 'files'";
    let owner: String = sqlx::query_scalar(owner).fetch_one(&mut *connection).await?;
    let backends = "SELECT coalesce(string_agg(DISTINCT quote_literal(backend), ', '), '''''') FROM volumes";
    let backends: String = sqlx::query_scalar(backends).fetch_one(&mut *connection).await?;
    // The blob store can read only large objects that it owns. The dumped volumes belong to the old cluster's hosts.
    let text = format!(
        "--\n-- Files of the blob store that were on volumes\n--\n\n\\connect {database}\n\nSET ROLE {owner};\n\
         DELETE FROM public.volumes;\n\n"
    );
    write(output, &text).await?;
    let peers = peer::Peers::new();
    let mut after = Uuid::nil();
    loop {
        let contents = rows::for_backup(&mut *connection, started_at, after, PAGE_SIZE).await?;
        let Some(last) = contents.last() else { break };
        after = *last;
        for content in contents {
            add_file(connection, &peers, content, output).await?;
        }
    }
    // The blobs of these rows are unused and not in the backup.
    let rest = format!("DELETE FROM public.files WHERE deleted_at IS NOT NULL AND backend IN ({backends});\n\n");
    write(output, &rest).await
}

async fn add_file(
    connection: &mut PgConnection,
    peers: &peer::Peers,
    content: Uuid,
    output: &mut (impl AsyncWrite + Unpin),
) -> Result<(), BackupError> {
    let failed = |err: Error| BackupError::Content { content, err: Box::new(err) };
    let recorded = rows::recorded(&mut *connection, content).await?;
    let holders = rows::holders(&mut *connection, content, &rows::READABLE_FOR_BACKUP).await?;
    let mut reader = peers.read(content, holders).await.map_err(failed)?;
    let mut hasher = Hasher::new(recorded.as_ref().map_or(HashAlgorithm::Sha256, rows::RecordedChecksum::hash));
    let condition = format!("external_id = '{content}' AND deleted_at IS NULL");
    write(output, &format!("BEGIN;\nUPDATE public.files SET file_oid = lo_create(0) WHERE {condition};\n")).await?;
    loop {
        let offset = hasher.size();
        let chunk = reader.read(hasher.size(), CHUNK_SIZE).await.map_err(failed)?;
        if chunk.is_empty() {
            break;
        }
        hasher = hash_chunk(hasher, chunk.clone()).await.map_err(failed)?;
        let encoded = base64::prelude::BASE64_STANDARD.encode(&chunk);
        write(output, &format!("SELECT lo_put(file_oid, {offset}, decode('")).await?;
        write(output, &encoded).await?;
        write(output, &format!("', 'base64')) FROM public.files WHERE {condition};\n")).await?;
    }
    write(
        output,
        &format!("UPDATE public.files SET backend = '{POSTGRES}', external_id = NULL WHERE {condition};\nCOMMIT;\n\n"),
    )
    .await?;
    if recorded.is_some_and(|recorded| !recorded.matches(&hasher.finish())) {
        return Err(failed(Error::Damaged { name: content.to_string() }));
    }
    Ok(())
}

async fn write(output: &mut (impl AsyncWrite + Unpin), text: &str) -> Result<(), BackupError> {
    output.write_all(text.as_bytes()).await.map_err(BackupError::Write)
}
