//! Unpacks, measures and hashes file trees.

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
use flynn_image::DuplicateSearch;
use futures_util::StreamExt as _;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command as AsyncCommand};

/// The magic number of zstd (RFC 8878 section 3.1.1).
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The magic number of gzip (RFC 1952 section 2.3.1).
const GZIP: [u8; 2] = [0x1f, 0x8b];
const CHUNK_SIZE: usize = 64 << 10;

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

/// Unpacks a download, compressed or not. The `tar` command sets the user and the directory.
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
        // tar's exit status is more useful than a broken pipe.
        _ if !status.success() => Err(UnpackError::Failed(status)),
        written => written,
    }
}

async fn write(child: &mut Child, first: &[u8], mut rest: Download) -> Result<(), UnpackError> {
    let mut stdin = child.stdin.take().expect("stdin is piped");
    stdin.write_all(first).await?;
    while let Some(bytes) = rest.bytes.next().await.transpose()? {
        stdin.write_all(&bytes).await?;
    }
    Ok(stdin.shutdown().await?)
}

/// The size and fingerprint of a file tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TreeSummary {
    /// Hard-linked files count once.
    pub(crate) bytes: u64,
    /// Equal for trees whose files have equal names, sizes and times.
    fingerprint: u64,
}

/// Summarizes all files below a directory.
pub(crate) fn summarize(dir: &Path) -> io::Result<TreeSummary> {
    let mut summary = TreeSummary::default();
    let mut linked = HashSet::new();
    for_each_file(dir, |path, metadata| {
        if metadata.nlink() == 1 || linked.insert(metadata.ino()) {
            summary.bytes += metadata.len();
        }
        let mut hasher = DefaultHasher::new();
        (path, metadata.len(), metadata.mtime(), metadata.mode()).hash(&mut hasher);
        // XOR makes the result independent of the order of directory entries.
        summary.fingerprint ^= hasher.finish();
        Ok(())
    })?;
    Ok(summary)
}

/// Names of the directories in a directory that have at least this many bytes, sorted.
pub(crate) fn large_dirs(parent: &Path, bytes: u64) -> io::Result<Vec<OsString>> {
    let mut large = Vec::new();
    for entry in std::fs::read_dir(parent)? {
        let entry = entry?;
        // Does not follow symlinks.
        if entry.metadata()?.is_dir() && has_at_least(&entry.path(), bytes)? {
            large.push(entry.file_name());
        }
    }
    large.sort();
    Ok(large)
}

/// Reads only as many entries as it takes. Hard-linked files count once.
fn has_at_least(dir: &Path, bytes: u64) -> io::Result<bool> {
    let mut found = 0;
    let mut inodes = HashSet::new();
    let walked = for_each_file(dir, |_, metadata| {
        found += if inodes.insert(metadata.ino()) { metadata.len() } else { 0 };
        if found < bytes { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
    });
    if found < bytes { walked.map(|()| false) } else { Ok(true) }
}

/// Estimates the search for duplicates in a directory, without its `excluded` entries.
pub(crate) fn duplicate_search(dir: &Path, excluded: &[OsString]) -> io::Result<DuplicateSearch> {
    let mut search = DuplicateSearch::default();
    let mut add = |path: &Path, metadata: &Metadata| {
        if metadata.is_file() { search.add(metadata.len(), || File::open(path)) } else { Ok(()) }
    };

    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if !metadata.is_dir() {
            add(&entry.path(), &metadata)?;
        } else if !excluded.contains(&entry.file_name()) {
            for_each_file(&entry.path(), &mut add)?;
        }
    }
    Ok(search)
}

/// Hex digest of a file's bytes.
pub(crate) fn digest(file: &Path, algorithm: &'static Algorithm) -> io::Result<String> {
    let mut digest = Context::new(algorithm);
    read(file, &mut digest)?;
    Ok(hex::encode(digest.finish()))
}

/// Returns the hex digest of the subdirectory `name`: its paths, modes, owners and contents, but not its timestamps.
pub(crate) fn digest_of_dir(parent: &Path, name: &OsStr) -> io::Result<String> {
    let mut digest = Context::new(&SHA256);
    let mut pending = vec![PathBuf::from(name)];
    while let Some(relative) = pending.pop() {
        let full = parent.join(&relative);
        let metadata = full.symlink_metadata()?;
        // A directory's size depends on its former entries.
        let length = if metadata.is_dir() { 0 } else { metadata.len() };
        // The encoding is unambiguous: paths contain no zero byte, and the length delimits the contents.
        digest.update(relative.as_os_str().as_bytes());
        digest.update(format!("\0{:o} {} {} {length}\0", metadata.mode(), metadata.uid(), metadata.gid()).as_bytes());
        if metadata.is_dir() {
            let entries = std::fs::read_dir(&full)?.map(|entry| Ok(relative.join(entry?.file_name())));
            let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
            entries.sort();
            pending.extend(entries);
        } else if metadata.is_symlink() {
            digest.update(std::fs::read_link(&full)?.as_os_str().as_bytes());
        } else if metadata.is_file() {
            read(&full, &mut digest)?;
        }
    }
    Ok(hex::encode(digest.finish()))
}

fn read(file: &Path, digest: &mut Context) -> io::Result<()> {
    let mut file = File::open(file)?;
    let mut buffer = [0; CHUNK_SIZE];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(()),
            length => digest.update(&buffer[..length]),
        }
    }
}

/// Sets all modification times to now, and returns the newest previous one in seconds since 1970. Otherwise tools such
/// as cargo would treat files that are older than their cache as unchanged, even those from another branch.
/// The times in the folders `touched_before` are those of an earlier build, and do not count.
pub(crate) fn touch_all(dir: &Path, touched_before: &[&str]) -> io::Result<u64> {
    let touched_before: Vec<_> = touched_before.iter().map(|name| dir.join(name)).collect();
    let mut newest = 0;
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let times = Timestamps { last_access: now, last_modification: now };
    for_each_file(dir, |path, metadata| {
        if !touched_before.iter().any(|folder| path.starts_with(folder)) {
            newest = newest.max(u64::try_from(metadata.mtime()).unwrap_or(0));
        }
        Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    })?;
    Ok(newest)
}

/// Returns a number that differs after any change in a directory. No program can set the time of a file's last change back.
pub(crate) fn change_mark(dir: &Path) -> io::Result<u64> {
    let mut mark = 0;
    let mut add = |path: &Path, metadata: &Metadata| {
        let mut hasher = DefaultHasher::new();
        (path.as_os_str(), metadata.ctime(), metadata.ctime_nsec()).hash(&mut hasher);
        mark ^= hasher.finish();
        Ok(())
    };
    add(dir, &dir.symlink_metadata()?)?;
    for_each_entry(dir, add)?;
    Ok(mark)
}

fn for_each_file(dir: &Path, mut act: impl FnMut(&Path, &Metadata) -> io::Result<()>) -> io::Result<()> {
    for_each_entry(dir, |path, metadata| if metadata.is_dir() { Ok(()) } else { act(path, metadata) })
}

fn for_each_entry(dir: &Path, mut act: impl FnMut(&Path, &Metadata) -> io::Result<()>) -> io::Result<()> {
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(&dir)? {
            let entry = entry?;
            // Does not follow symlinks.
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                dirs.push(entry.path());
            }
            act(&entry.path(), &metadata)?;
        }
    }
    Ok(())
}
