//! The part of a primary's API from which the controller archives its log, and the job that replays such an archive.
//!
//! The controller pulls. So a server that runs the queries of apps has neither the destination's credentials nor its key.
//! While the destination is down, the peers keep a limited amount of log for it ([`LogHold`]).
//!
//! A log travels as frames: a line `FILE OFFSET LENGTH`, and then that many bytes. The job first gets a base copy in frames
//! for the file `-`, and finally the line `end 0 0`.

use std::fs::File;
use std::io::{self, BufRead, Read as _, Seek as _, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path as FilePath, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use async_trait::async_trait;
use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::Method;
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Right};
use flynn_types::backup::LogMark;
use flynn_types::error::ApiError;
use flynn_types::id::is_path_safe;
use futures_util::{StreamExt as _, stream};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio_util::io::ReaderStream;

use crate::LogHold;

const MAX_LINE_BYTES: u64 = 200;
/// A backlog goes out in pieces of about this size. The peers can drop each piece that has arrived, and a failed upload
/// wastes little.
pub const PIECE_BYTES: u64 = 256 << 20;

/// Bytes that the replay writes at an offset of the file with this name.
pub struct Frame {
    pub name: String,
    pub offset: u64,
    pub content: Content,
}

pub enum Content {
    Bytes(Vec<u8>),
    File(PathBuf, Range<u64>),
}

/// Only the writable primary makes marks. Any other peer fails with [`ApiError::unavailable`].
#[async_trait]
pub trait ArchivedLog: Send + Sync + 'static {
    async fn mark(&self) -> Result<LogMark, ApiError>;

    /// Returns whether this server's log goes on from a mark of another origin. Positions are then comparable.
    async fn continues(&self, origin: &str, position: u64) -> Result<bool, ApiError>;

    /// Returns the end of the first piece between two positions. See [`PIECE_BYTES`].
    async fn piece_end(&self, positions: Range<u64>) -> Result<u64, ApiError>;

    /// Returns the log between two positions.
    async fn frames(&self, positions: Range<u64>) -> Result<Vec<Frame>, ApiError>;

    fn hold(&self) -> &LogHold;

    /// Returns a command that writes a copy of the server's files, onto which the log can be replayed.
    fn base_command(&self) -> Command;
}

type Engine = State<Arc<dyn ArchivedLog>>;

pub fn endpoints() -> Endpoints<Arc<dyn ArchivedLog>> {
    const MANAGERS: Allow = Allow::HostsAnd(Right::ManageDatabases);
    Endpoints::default()
        .route(Method::POST, "/archive/mark", MANAGERS, mark)
        .route(Method::GET, "/archive/continues/{origin}/{position}", MANAGERS, continues)
        .route(Method::GET, "/archive/piece-end/{from}/{to}", MANAGERS, piece_end)
        .route(Method::PUT, "/archive/hold/{position}", MANAGERS, hold)
        .route(Method::DELETE, "/archive/hold", MANAGERS, release)
        .route(Method::GET, "/archive/log/{from}/{to}", MANAGERS, log)
        .route(Method::GET, "/archive/base", MANAGERS, base)
}

async fn mark(State(engine): Engine) -> Result<Json<LogMark>, Failure> {
    Ok(Json(engine.mark().await?))
}

async fn continues(
    State(engine): Engine,
    Path((origin, position)): Path<(String, u64)>,
) -> Result<Json<bool>, Failure> {
    Ok(Json(engine.continues(&origin, position).await?))
}

async fn piece_end(State(engine): Engine, Path((from, to)): Path<(u64, u64)>) -> Result<Json<u64>, Failure> {
    Ok(Json(engine.piece_end(from..to).await?))
}

async fn hold(State(engine): Engine, Path(position): Path<u64>) -> Result<(), Failure> {
    let held = engine.hold().set(Some(position)).await;
    Ok(held.map_err(|err| ApiError::internal(format!("cannot hold the log: {err}")))?)
}

async fn release(State(engine): Engine) -> Result<(), Failure> {
    let released = engine.hold().set(None).await;
    Ok(released.map_err(|err| ApiError::internal(format!("cannot release the log: {err}")))?)
}

async fn base(State(engine): Engine) -> Result<Body, Failure> {
    engine.mark().await?;
    crate::tenants::stream_output(engine.base_command())
}

async fn log(State(engine): Engine, Path((from, to)): Path<(u64, u64)>) -> Result<Body, Failure> {
    let mut frames = Vec::new();
    for Frame { name, offset, content } in engine.frames(from..to).await? {
        let (length, bytes) = match content {
            Content::Bytes(bytes) => (bytes.len() as u64, stream::iter([Ok(Bytes::from(bytes))]).boxed()),
            Content::File(path, range) => {
                let missing = |err| ApiError::conflict(format!("cannot read {}: {err}", path.display()));
                let mut file = File::open(&path).map_err(missing)?;
                file.seek(SeekFrom::Start(range.start)).map_err(missing)?;

                let length = range.end.saturating_sub(range.start);
                (length, ReaderStream::with_capacity(tokio::fs::File::from_std(file).take(length), 64 << 10).boxed())
            }
        };
        let line = format!("{name} {offset} {length}\n");
        frames.push(stream::iter([Ok(Bytes::from(line))]).chain(bytes));
    }
    Ok(Body::from_stream(stream::iter(frames).flatten()))
}

/// Writes the base copy to `base`, and the files of the log into `log_dir`. Fails unless the input is complete.
pub fn unpack(mut input: impl BufRead, mut base: impl Write, log_dir: &FilePath) -> io::Result<()> {
    let incomplete = || io::Error::other("the archived log is incomplete");
    loop {
        let mut line = String::new();
        input.by_ref().take(MAX_LINE_BYTES).read_line(&mut line)?;
        let [name, offset, length] = line.split_whitespace().collect::<Vec<_>>()[..] else { return Err(incomplete()) };
        let (Ok(offset), Ok(length)) = (offset.parse(), length.parse()) else { return Err(incomplete()) };

        let mut bytes = input.by_ref().take(length);
        match name {
            "end" => return Ok(()),
            "-" => io::copy(&mut bytes, &mut base)?,
            name if is_path_safe(name) => {
                let mut file = File::options().create(true).write(true).truncate(false).open(log_dir.join(name))?;
                file.seek(SeekFrom::Start(offset))?;
                io::copy(&mut bytes, &mut file)?
            }
            _ => return Err(incomplete()),
        };
    }
}

/// Runs an engine's script in `folder`. It reads the base copy to its end, then finds the log in `log`, and writes a dump.
pub fn replay(script: &str, folder: &FilePath, input: impl BufRead) -> io::Result<std::process::ExitStatus> {
    std::fs::create_dir(folder.join("log"))?;
    let mut child =
        std::process::Command::new("bash").args(["-c", script]).current_dir(folder).stdin(Stdio::piped()).spawn()?;

    let unpacked = unpack(input, child.stdin.as_mut().expect("it is piped"), &folder.join("log"));
    if unpacked.is_err() {
        child.kill()?;
    }
    unpacked.and(child.wait())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_fill_their_files_and_every_cut_is_noticed() {
        let (folder, mut base) = (tempfile::tempdir().unwrap(), Vec::new());
        let input = b"- 0 4\nbaselog.1 0 2\nablog.1 2 2\nc\nend 0 0";

        unpack(&input[..], &mut base, folder.path()).unwrap();
        assert_eq!([base, std::fs::read(folder.path().join("log.1")).unwrap()], [b"base", b"abc\n"]);

        assert!((0..input.len()).all(|length| unpack(&input[..length], io::sink(), folder.path()).is_err()));
        assert!(unpack(&b"../log 0 0\nend 0 0"[..], io::sink(), folder.path()).is_err());
    }
}
