//! Trees of files: unpacked from a stream, packed into one, and known again.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use aws_lc_rs::digest::{Algorithm, Context, SHA256};
use flynn_http::{ClientError, Download};
use futures_util::StreamExt as _;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command as AsyncCommand};

/// Begins what `zstd` compressed (RFC 8878 section 3.1.1).
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// Begins what `gzip` compressed (RFC 1952 section 2.3.1).
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// Bytes that are read at once.
const PIECE: usize = 64 << 10;

/// Why a tar could not be unpacked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnpackError {
    #[error(transparent)]
    Download(#[from] ClientError),
    #[error("run tar")]
    Tar(#[from] io::Error),
    #[error("tar ended with {0}")]
    Failed(std::process::ExitStatus),
}

/// Unpacks a tar, compressed or not, with `tar`, which works as whoever the command says.
pub(crate) async fn unpack(mut tar: Command, mut from: Download) -> Result<(), UnpackError> {
    let Some(first) = from.bytes.next().await.transpose()? else { return Ok(()) };
    let compression = if first.starts_with(&ZSTD) {
        Some("--zstd")
    } else if first.starts_with(&GZIP) {
        Some("--gzip")
    } else {
        None
    };
    tar.args(["--extract", "--file=-"]).args(compression).stdin(Stdio::piped());
    let mut child = AsyncCommand::from(tar).kill_on_drop(true).spawn()?;
    let written = write(&mut child, &first, from).await;
    let status = child.wait().await?;
    match written {
        Err(UnpackError::Download(err)) => Err(err.into()),
        // A broken pipe says less than why tar left.
        _ if !status.success() => Err(UnpackError::Failed(status)),
        written => written,
    }
}

async fn write(child: &mut Child, first: &[u8], mut rest: Download) -> Result<(), UnpackError> {
    let mut stdin = child.stdin.take().expect("stdin was asked for as a pipe");
    stdin.write_all(first).await?;
    while let Some(bytes) = rest.bytes.next().await.transpose()? {
        stdin.write_all(&bytes).await?;
    }
    Ok(stdin.shutdown().await?)
}

/// What a look at a tree gives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TreeSummary {
    /// Of a file with several names, once.
    pub(crate) bytes: u64,
    /// Equal for trees whose files have equal names, sizes and times.
    fingerprint: u64,
}

/// Looks at all files below a folder.
pub(crate) fn look(folder: &Path) -> io::Result<TreeSummary> {
    let (mut look, mut linked) = (TreeSummary::default(), HashSet::new());
    for_each_file(folder, |path, about| {
        if about.nlink() == 1 || linked.insert(about.ino()) {
            look.bytes += about.len();
        }
        let mut hasher = DefaultHasher::new();
        (path, about.len(), about.mtime(), about.mode()).hash(&mut hasher);
        // In any order, as folders are read.
        look.fingerprint ^= hasher.finish();
        Ok(())
    })?;
    Ok(look)
}

/// Names of the folders in a folder that have at least this many bytes, sorted.
pub(crate) fn large_folders(parent: &Path, bytes: u64) -> io::Result<Vec<OsString>> {
    let mut large = Vec::new();
    for entry in std::fs::read_dir(parent)? {
        let entry = entry?;
        // Of a link, the link.
        if entry.metadata()?.is_dir() && look(&entry.path())?.bytes >= bytes {
            large.push(entry.file_name());
        }
    }
    large.sort();
    Ok(large)
}

/// Hex digest of a file's bytes.
pub(crate) fn digest(file: &Path, algorithm: &'static Algorithm) -> io::Result<String> {
    let mut digest = Context::new(algorithm);
    read(file, &mut digest)?;
    Ok(hex::encode(digest.finish()))
}

/// Hex digest of the folder `name` in another one: its name and all that it is made of, whatever the times of its files are.
pub(crate) fn digest_of_folder(parent: &Path, name: &OsStr) -> io::Result<String> {
    let (mut digest, mut waiting) = (Context::new(&SHA256), vec![PathBuf::from(name)]);
    while let Some(place) = waiting.pop() {
        let full = parent.join(&place);
        let about = full.symlink_metadata()?;
        // A folder's own depends on what was in it before.
        let length = if about.is_dir() { 0 } else { about.len() };
        // No path holds a zero, and the length tells where the contents end.
        digest.update(place.as_os_str().as_bytes());
        digest.update(format!("\0{:o} {} {} {length}\0", about.mode(), about.uid(), about.gid()).as_bytes());
        if about.is_dir() {
            let entries = std::fs::read_dir(&full)?.map(|entry| Ok(place.join(entry?.file_name())));
            let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
            entries.sort();
            waiting.extend(entries);
        } else if about.is_symlink() {
            digest.update(std::fs::read_link(&full)?.as_os_str().as_bytes());
        } else if about.is_file() {
            read(&full, &mut digest)?;
        }
    }
    Ok(hex::encode(digest.finish()))
}

fn read(file: &Path, digest: &mut Context) -> io::Result<()> {
    let (mut file, mut buffer) = (File::open(file)?, [0; PIECE]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(()),
            length => digest.update(&buffer[..length]),
        }
    }
}

/// Returns the time of the newest file, in seconds since 1970, and then makes all of them new: tools that keep something from
/// build to build, such as cargo, take what is older than that for unchanged, also when it comes from another branch.
pub(crate) fn renew(folder: &Path) -> io::Result<u64> {
    let mut newest = 0;
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let times = Timestamps { last_access: now, last_modification: now };
    for_each_file(folder, |path, about| {
        newest = newest.max(u64::try_from(about.mtime()).unwrap_or(0));
        Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    })?;
    Ok(newest)
}

fn for_each_file(folder: &Path, mut act: impl FnMut(&Path, &Metadata) -> io::Result<()>) -> io::Result<()> {
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder)? {
            let entry = entry?;
            // Of the entry itself, also when it is a link.
            let about = entry.metadata()?;
            if about.is_dir() {
                folders.push(entry.path());
            } else {
                act(&entry.path(), &about)?;
            }
        }
    }
    Ok(())
}
