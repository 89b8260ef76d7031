//! Downloads a layer: hashes it while writing a partial file, resumes after interruptions, and installs it once it is
//! verified.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use flynn_types::host::Mountspec;
use tokio::fs::{self, File, OpenOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tracing::{debug, warn};

use super::source::{FileSource, LayerBody, LayerSource, scheme};
use super::verify::Verifier;
use super::{LayerMetadata, LayerStore, METADATA_FORMAT, PADDING};
use crate::error::{LayerError, VerifyError};
use crate::mount;

/// A pull fails after this many consecutive attempts without progress.
const MAX_ATTEMPTS: u32 = 5;
/// The first retry delay, which doubles with every retry.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// A download that receives nothing for this long is retried.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 256 << 10;

/// Pulls the layer of `spec` unless it is stored meanwhile.
pub(super) async fn pull(
    layers: &Arc<LayerStore>,
    spec: &Mountspec,
    source: Arc<dyn LayerSource>,
) -> Result<(), LayerError> {
    let _id_lock = layers.id_lock(&spec.id).lock_owned().await;
    if layers.get(&spec.id).is_some() {
        return Ok(());
    }
    if spec.url.is_empty() {
        return Err(LayerError::NoUrl { id: spec.id.clone() });
    }
    let scheme = scheme(&spec.url);
    if !["file", "http", "https"].contains(&scheme.as_str()) {
        return Err(LayerError::Scheme(scheme));
    }
    let verifier = Verifier::new(spec).map_err(|err| LayerError::Verify { url: spec.url.clone(), err })?;
    let pull = Pull { layers, spec, partial: partial_path(layers, spec) };
    if scheme == "file"
        && let Some(file) = source.release_file(spec).await.map_err(|err| LayerError::Download(Arc::new(err)))?
        && pull.link_to(&file, verifier.clone()).await?
    {
        return Ok(());
    }

    pull.check_space(verifier.missing_bytes())?;
    let mut transfer = pull.resume(verifier.clone()).await?;
    let resumed = transfer.verifier.seen_bytes() > 0;
    let mut result = pull.transfer(&mut transfer, &*source).await;
    if resumed && matches!(result, Err(LayerError::Verify { .. })) {
        // The partial file of an earlier pull may have been corrupt.
        warn!(layer = %spec.id, "a resumed pull failed verification, restarting it");
        pull.discard().await;
        transfer = pull.resume(verifier).await?;
        result = pull.transfer(&mut transfer, &*source).await;
    }
    match result {
        Ok(file) => pull.install(transfer, file).await,
        Err(err) => {
            // After a source error, the next pull can resume the partial file. After other errors it is useless.
            if !matches!(err, LayerError::Source { .. }) {
                pull.discard().await;
            }
            Err(err)
        }
    }
}

/// The name includes the expected hashes, so that different content under the same id is never resumed.
fn partial_path(layers: &LayerStore, spec: &Mountspec) -> PathBuf {
    use sha2::{Digest, Sha256};
    let hashes = spec.hashes.iter().flat_map(|(k, v)| [k.as_str(), "=", v.as_str(), ";"]).collect::<String>();
    let tag = hex::encode(&Sha256::digest(hashes)[..8]);
    layers.dir.join("partial").join(format!("{}.{tag}", spec.id))
}

struct Pull<'a> {
    layers: &'a Arc<LayerStore>,
    spec: &'a Mountspec,
    partial: PathBuf,
}

struct Transfer {
    file: File,
    verifier: Verifier,
}

impl Pull<'_> {
    fn io<'e>(&'e self, action: &'static str, path: &'e Path) -> impl Fn(io::Error) -> LayerError + 'e {
        move |err| {
            if err.kind() == io::ErrorKind::StorageFull || err.kind() == io::ErrorKind::QuotaExceeded {
                return self.no_space(u64::try_from(self.spec.size).unwrap_or(0));
            }
            LayerError::Io { id: self.spec.id.clone(), action, path: path.to_owned(), err: Arc::new(err) }
        }
    }

    fn no_space(&self, needed_bytes: u64) -> LayerError {
        let path = self.layers.dir.clone();
        let free_bytes = mount::space(&path).map_or(0, |(free, _)| free);
        LayerError::NoSpace { url: self.spec.url.clone(), path, needed_bytes, free_bytes }
    }

    fn check_space(&self, missing_bytes: u64) -> Result<(), LayerError> {
        let downloaded = std::fs::metadata(&self.partial).map_or(0, |m| m.len());
        let needed = missing_bytes.saturating_sub(downloaded).saturating_add(self.layers.min_free_bytes);
        match mount::space(&self.layers.dir) {
            Ok((free, _)) if free < needed => Err(self.no_space(needed)),
            _ => Ok(()),
        }
    }

    /// Verifies a file, and stores a link to it. Returns false for a file that can be mounted only as a padded copy.
    async fn link_to(&self, path: &Path, mut verifier: Verifier) -> Result<bool, LayerError> {
        let read = self.io("read", path);
        let mut file = File::open(path).await.map_err(&read)?;
        if file.metadata().await.map_err(&read)?.len() != verifier.missing_bytes().next_multiple_of(PADDING) {
            return Ok(false);
        }
        hash_file(&mut file, &mut verifier).await.map_err(&read)?;
        let metadata = self.verified_metadata(verifier)?;

        // A hard link would not reach from the system's disk into a ZFS pool.
        let (layers, id, path) = (self.layers.clone(), self.spec.id.clone(), path.to_owned());
        let linked = flynn_tasks::blocking(move || {
            let link = layers.squashfs_path(&id);
            let _ = std::fs::remove_file(&link); // a leftover of an earlier attempt
            std::os::unix::fs::symlink(path, link)?;
            layers.record(&id, metadata)
        });
        linked.await.map_err(|_| LayerError::Stopped)?.map_err(self.io("store the layer in", &self.layers.dir))?;
        Ok(true)
    }

    /// Opens the partial file and hashes its content.
    async fn resume(&self, mut verifier: Verifier) -> Result<Transfer, LayerError> {
        let open = self.io("open", &self.partial);
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.partial)
            .await
            .map_err(&open)?;
        hash_file(&mut file, &mut verifier).await.map_err(&open)?;
        file.set_len(verifier.seen_bytes()).await.map_err(&open)?;
        Ok(Transfer { file, verifier })
    }

    /// Downloads the missing bytes with retries, then verifies the layer.
    async fn transfer(&self, transfer: &mut Transfer, source: &dyn LayerSource) -> Result<LayerMetadata, LayerError> {
        let mut failures = 0;
        let mut retries = 0;
        while transfer.verifier.missing_bytes() > 0 {
            let before = transfer.verifier.seen_bytes();
            match self.attempt(transfer, source).await {
                Ok(()) => break,
                Err(AttemptError::Permanent(err)) => return Err(err),
                Err(AttemptError::Retryable(err)) => {
                    failures = if transfer.verifier.seen_bytes() > before { 0 } else { failures + 1 };
                    if failures >= MAX_ATTEMPTS {
                        return Err(LayerError::Source { url: self.spec.url.clone(), err: Arc::new(err) });
                    }
                    debug!(layer = %self.spec.id, error = %err, "layer download was interrupted, retrying");
                    tokio::time::sleep(flynn_tasks::exponential_delay(RETRY_DELAY, MAX_RETRY_DELAY, retries)).await;
                    retries += 1;
                }
            }
        }
        self.verified_metadata(transfer.verifier.clone())
    }

    fn verified_metadata(&self, verifier: Verifier) -> Result<LayerMetadata, LayerError> {
        let size_bytes = verifier.seen_bytes();
        let hashes = verifier.finish().map_err(|err| self.verify_error(err))?;
        Ok(LayerMetadata {
            format: METADATA_FORMAT,
            created_at: Utc::now().into(),
            size_bytes,
            hashes,
            meta: self.spec.meta.clone(),
            ..LayerMetadata::default()
        })
    }

    fn verify_error(&self, err: VerifyError) -> LayerError {
        LayerError::Verify { url: self.spec.url.clone(), err }
    }

    async fn open(&self, source: &dyn LayerSource, offset: u64) -> io::Result<LayerBody> {
        let Mountspec { id, url, .. } = self.spec;
        if scheme(url) != "file" {
            return source.open(url, offset).await;
        }
        match FileSource.open(url, offset).await {
            // A host that joined later lacks the images of earlier releases, on which apps may still run.
            Err(err) if err.kind() == io::ErrorKind::NotFound => source.open_on_other_host(id, offset).await.ok_or(err),
            opened => opened,
        }
    }

    async fn attempt(&self, transfer: &mut Transfer, source: &dyn LayerSource) -> Result<(), AttemptError> {
        let resume_offset = transfer.verifier.seen_bytes();
        let LayerBody { mut reader, offset, len } =
            with_stall_timeout(self.open(source, resume_offset)).await.map_err(|err| {
                use io::ErrorKind::{NotFound, PermissionDenied, Unsupported};
                if matches!(err.kind(), NotFound | PermissionDenied | Unsupported) {
                    return AttemptError::Permanent(LayerError::Source {
                        url: self.spec.url.clone(),
                        err: Arc::new(err),
                    });
                }
                AttemptError::Retryable(err)
            })?;
        // A longer source is fine, because extra bytes are not read.
        if len.is_some_and(|len| len < resume_offset + transfer.verifier.missing_bytes()) {
            return Err(AttemptError::Permanent(self.verify_error(VerifyError::TooShort)));
        }
        let mut skip = resume_offset.checked_sub(offset).ok_or_else(|| {
            AttemptError::Retryable(io::Error::new(
                io::ErrorKind::InvalidData,
                "the source started after the requested offset",
            ))
        })?;
        let mut buffer = vec![0; BUFFER_BYTES];
        while transfer.verifier.missing_bytes() > 0 {
            let remaining = skip.saturating_add(transfer.verifier.missing_bytes());
            let limit = usize::try_from(remaining).unwrap_or(usize::MAX).min(buffer.len());
            let read = with_stall_timeout(reader.read(&mut buffer[..limit])).await.map_err(AttemptError::Retryable)?;
            if read == 0 && len.is_none() {
                // Without a declared length, EOF means that the source has no more data.
                return Err(AttemptError::Permanent(self.verify_error(VerifyError::TooShort)));
            }
            if read == 0 {
                return Err(AttemptError::Retryable(io::ErrorKind::UnexpectedEof.into()));
            }
            let dropped = usize::try_from(skip).unwrap_or(usize::MAX).min(read);
            skip -= dropped as u64;
            let bytes = &buffer[dropped..read];
            let write = transfer.file.write_all(bytes).await;
            write.map_err(self.io("write", &self.partial)).map_err(AttemptError::Permanent)?;
            transfer.verifier.update(bytes);
        }
        // Tokio writes in the background, so an error may surface only here.
        transfer.file.flush().await.map_err(self.io("write", &self.partial)).map_err(AttemptError::Permanent)
    }

    /// Installs the verified data, then its metadata. Each is durable before the next step.
    async fn install(&self, transfer: Transfer, file: LayerMetadata) -> Result<(), LayerError> {
        let id = self.spec.id.clone();
        let padded = file.size_bytes.next_multiple_of(PADDING);
        let layers = self.layers.clone();
        let partial = self.partial.clone();
        let opened = transfer.file.into_std().await;
        let installed = flynn_tasks::blocking(move || {
            opened.set_len(padded)?;
            opened.set_modified(std::time::SystemTime::now())?;
            opened.sync_all()?;
            std::fs::rename(&partial, layers.squashfs_path(&id))?;
            layers.record(&id, file)
        });
        let result: io::Result<()> = installed.await.map_err(|_| LayerError::Stopped)?;
        result.map_err(self.io("store the layer in", &self.layers.dir))
    }

    async fn discard(&self) {
        if let Err(err) = fs::remove_file(&self.partial).await
            && err.kind() != io::ErrorKind::NotFound
        {
            warn!(path = %self.partial.display(), error = %err, "a partial layer could not be removed");
        }
    }
}

/// Reads a file to its end, or up to the layer's length.
async fn hash_file(file: &mut File, verifier: &mut Verifier) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    while verifier.missing_bytes() > 0 {
        let limit = usize::try_from(verifier.missing_bytes()).unwrap_or(usize::MAX).min(buffer.len());
        match file.read(&mut buffer[..limit]).await? {
            0 => break,
            read => verifier.update(&buffer[..read]),
        }
    }
    Ok(())
}

/// Why a download attempt failed.
enum AttemptError {
    Retryable(io::Error),
    Permanent(LayerError),
}

async fn with_stall_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match tokio::time::timeout(STALL_TIMEOUT, work).await {
        Ok(result) => result,
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, format!("no data received for {STALL_TIMEOUT:?}"))),
    }
}
