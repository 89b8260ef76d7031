//! Storage backends for data volumes.

pub(crate) mod dir;
mod disk_image;
pub(crate) mod zfs;

use std::fmt;
use std::io::{Read, Write};
use std::path::PathBuf;

use flynn_types::controller::volume_meta;
use flynn_types::host::VolumeInfo;

use crate::error::VolumeError;
use crate::record::{SnapshotOf, VolumeRecord};

/// Id of the provider that every node has.
pub const DEFAULT_PROVIDER: &str = "default";

/// A provider's type and location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProviderKind {
    Zfs { pool: String },
    Dir { path: PathBuf },
}

impl ProviderKind {
    /// As in `ProviderSpec::kind`.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Zfs { .. } => "zfs",
            Self::Dir { .. } => "dir",
        }
    }
}

impl fmt::Display for ProviderKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Why a provider failed.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("`{command}` failed: {stderr}")]
    Command { command: String, stderr: String },
    #[error("`{command}` did not end within {seconds} s")]
    Timeout { command: String, seconds: u64 },
    #[error("{program} command is not available: install it, or choose the volume provider `dir`")]
    Missing { program: &'static str },
    #[error("the pool's file {} is there, but holds no pool that can be imported: {reason}", path.display())]
    Pool { path: PathBuf, reason: String },
    #[error("this host's volumes are in the pool {pool}, which cannot be imported: check its disks: {reason}")]
    PoolMissing { pool: String, reason: String },
    #[error("this host's volumes are locked: restore the key's file, or run `zfs load-key {dataset}`: {reason}")]
    Locked { dataset: String, reason: String },
    #[error("{action} {}: {reason}", path.display())]
    Path { action: &'static str, path: PathBuf, reason: String },
}

impl ProviderError {
    pub(crate) fn path(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> VolumeError {
        let path = path.into();
        move |err| Self::Path { action, path, reason: err.to_string() }.into()
    }
}

/// The state of a recorded volume in its provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Ready,
    /// The provider works, but does not have the volume.
    Missing,
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReceivedSnapshot {
    /// The snapshot's name in the stream.
    pub(crate) name: String,
}

/// Returns the size limit of a volume in bytes.
fn size_limit(info: &VolumeInfo) -> Option<u64> {
    info.meta.get(volume_meta::SIZE)?.parse().ok()
}

/// A storage backend for data volumes. All methods block. The manager never runs conflicting operations on one volume
/// concurrently.
pub(crate) trait Provider: Send + Sync + fmt::Debug {
    fn kind(&self) -> ProviderKind;
    /// Creates an empty volume.
    fn create(&self, info: &VolumeInfo) -> Result<(), VolumeError>;
    /// Changes the size limit, which `record` already has in its metadata.
    fn resize(&self, record: &VolumeRecord, size_bytes: u64) -> Result<(), VolumeError>;
    /// Prepares a new volume for the files of a backup.
    fn begin_import(&self, _record: &VolumeRecord) -> Result<(), VolumeError> {
        Ok(())
    }
    /// Undoes [`Self::begin_import`] once all files are written.
    fn finish_import(&self, _record: &VolumeRecord) -> Result<(), VolumeError> {
        Ok(())
    }

    /// Removes a volume or snapshot. Succeeds if it does not exist.
    fn destroy(&self, record: &VolumeRecord) -> Result<(), VolumeError>;
    /// Creates a read-only copy of the volume `of.volume`, called `of.name`, as volume `info.id`.
    fn snapshot(&self, info: &VolumeInfo, of: &SnapshotOf) -> Result<(), VolumeError>;
    /// Writes a snapshot's stream, incremental from `base` if given.
    fn send(
        &self,
        snapshot: &VolumeRecord,
        base: Option<&VolumeRecord>,
        out: &mut dyn Write,
    ) -> Result<(), VolumeError>;
    /// Reads a stream: the snapshot becomes volume `info.id`, the volume's own content is replaced by it. `snapshots`
    /// are those that the volume has.
    fn receive(
        &self,
        volume: &VolumeRecord,
        info: &VolumeInfo,
        snapshots: &[VolumeRecord],
        input: &mut dyn Read,
    ) -> Result<ReceivedSnapshot, VolumeError>;
    /// Returns the path of the volume's content.
    fn path(&self, record: &VolumeRecord) -> PathBuf;
    /// Checks that the volume exists, and mounts it if necessary.
    fn restore(&self, record: &VolumeRecord) -> Presence;
    /// Lists the volumes that exist in the provider, whether or not the store has their records.
    fn list(&self) -> Result<Vec<VolumeRecord>, VolumeError>;
    /// Free and total bytes.
    fn space(&self) -> Result<(u64, u64), VolumeError>;
    /// Unmounts what [`Self::restore`] mounted.
    fn unmount(&self, record: &VolumeRecord) -> Result<(), VolumeError>;
}
