//! Downloads large files. An interrupted download resumes, in the same call or in a later one.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::Path;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use futures_util::TryStreamExt as _;

use crate::repository::check;
use crate::{ReleaseError, Source, Target};

/// A source is given up after this many attempts in a row without progress.
const MAX_ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The unverified start of a file.
struct PartialFile<'a> {
    path: &'a Path,
    file: File,
    length: u64,
    /// On processors without instructions for SHA-256, this library is much faster than `sha2`.
    hash: Context,
}

impl Source {
    /// Makes `path` the verified file, unless it is that already. Tries `mirrors` first, then this source.
    /// `progress` gets the number of bytes so far. Blocks on the disk. Only one caller may use `path` at a time.
    pub async fn download(
        &self,
        target: &Target,
        path: &Path,
        mirrors: &[Source],
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(), ReleaseError> {
        if file_sha256(path).is_ok_and(|(_, sha256)| sha256 == target.sha256) {
            return Ok(());
        }
        let partial_path = path.with_added_extension("partial");
        let mut partial = PartialFile::open(&partial_path).map_err(ReleaseError::file("open", &partial_path))?;
        let mut result = Ok(());
        for (index, source) in mirrors.iter().chain([self]).enumerate() {
            let attempts = if index < mirrors.len() { 1 } else { MAX_ATTEMPTS };
            let is_resumed = partial.length > 0;
            result = partial.complete(source, target, attempts, progress).await;
            // The earlier part may be the damaged one.
            if is_resumed && matches!(result, Err(ReleaseError::Corrupt { .. })) {
                result = partial.complete(source, target, attempts, progress).await;
            }
            if matches!(result, Ok(()) | Err(ReleaseError::File { .. })) {
                break;
            }
        }
        if let Err(err) = result {
            // A full disk gets its space back.
            if partial.length == 0 || matches!(err, ReleaseError::File { .. }) {
                let _ = fs::remove_file(&partial_path); // the first error matters
            }
            return Err(err);
        }
        let renamed = partial.file.sync_all().and_then(|()| fs::rename(&partial_path, path));
        renamed.and_then(|()| flynn_durable::sync_parent(path)).map_err(ReleaseError::file("write", path))
    }
}

impl<'a> PartialFile<'a> {
    fn open(path: &'a Path) -> io::Result<Self> {
        let mut file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let (length, hash) = hash_rest(&mut file)?;
        Ok(Self { path, file, length, hash })
    }

    fn clear(&mut self) -> Result<(), ReleaseError> {
        (self.length, self.hash) = (0, Context::new(&SHA256));
        self.file.set_len(0).and_then(|()| self.file.rewind()).map_err(ReleaseError::file("write", self.path))
    }

    /// Fetches the missing bytes and verifies the whole. Clears the file if it is wrong.
    async fn complete(
        &mut self,
        source: &Source,
        target: &Target,
        attempts: u32,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(), ReleaseError> {
        let mut failures = 0;
        let mut longest = self.length;
        while self.length < target.length {
            let Err(err) = self.append(source, target, progress).await else { break };
            failures = if self.length > longest { 0 } else { failures + 1 };
            longest = longest.max(self.length);
            let may_pass =
                matches!(&err, ReleaseError::Read { source, .. } if source.kind() != io::ErrorKind::NotFound);
            if !may_pass || failures == attempts {
                return Err(err);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        check(source, target, self.length, self.hash.clone().finish()).or_else(|err| self.clear().and(Err(err)))
    }

    async fn append(
        &mut self,
        source: &Source,
        target: &Target,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(), ReleaseError> {
        let unreadable = |err| source.error(&target.name, err);
        let mut body = source.open(&target.path(), self.length).await.map_err(unreadable)?;
        if body.offset != self.length {
            self.clear()?;
        }
        // Stops at the first byte too many, so that a server cannot fill the disk.
        while self.length <= target.length
            && let Some(chunk) = body.chunks.try_next().await.map_err(unreadable)?
        {
            self.file.write_all(&chunk).map_err(ReleaseError::file("write", self.path))?;
            self.hash.update(&chunk);
            self.length += chunk.len() as u64;
            progress(self.length);
        }
        Ok(())
    }
}

/// Returns the length of a file, and its SHA-256 in hexadecimal.
pub fn file_sha256(path: &Path) -> io::Result<(u64, String)> {
    let (length, hash) = hash_rest(&mut File::open(path)?)?;
    Ok((length, hex::encode(hash.finish())))
}

fn hash_rest(file: &mut File) -> io::Result<(u64, Context)> {
    let mut buffer = vec![0; 256 << 10];
    let (mut length, mut hash) = (0, Context::new(&SHA256));
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok((length, hash)),
            read => {
                hash.update(&buffer[..read]);
                length += read as u64;
            }
        }
    }
}
