//! Records of data volumes, and their store.

use std::collections::BTreeMap;
use std::fmt;

use flynn_types::host::{VolumeInfo, VolumeType};
use serde::{Deserialize, Serialize};

/// A data volume or snapshot as the store keeps it. JSON; unknown fields survive.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeRecord {
    pub info: VolumeInfo,
    /// Id of the provider.
    pub provider: String,
    /// Present for snapshots.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotOf>,
    /// Destruction has started. If it is interrupted, the next start completes it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub destroying: bool,
    /// Fields of a newer version.
    #[serde(flatten)]
    pub extra: BTreeMap<String, serde_json::Value>,
}

/// A snapshot's source volume and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotOf {
    /// Id of the volume.
    pub volume: String,
    /// Equal on all hosts that hold this snapshot; what [`flynn_types::host::SnapshotHave`] names.
    pub name: String,
}

impl VolumeRecord {
    pub(crate) fn is_snapshot_of(&self, volume: &str) -> bool {
        self.snapshot.as_ref().is_some_and(|s| s.volume == volume)
    }

    pub(crate) fn new(info: VolumeInfo, provider: &str, snapshot: Option<SnapshotOf>) -> Self {
        let info = VolumeInfo { kind: VolumeType::Data, ..info };
        Self { info, provider: provider.to_owned(), snapshot, ..Self::default() }
    }
}

/// An error from the [`VolumeStore`].
#[derive(Debug, thiserror::Error)]
#[error("volume store: {0}")]
pub struct StoreFailure(#[source] pub Box<dyn std::error::Error + Send + Sync>);

impl StoreFailure {
    pub fn new(err: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(err.into())
    }
}

/// Stores the records of data volumes. Methods may block; they are called on blocking threads.
pub trait VolumeStore: Send + Sync {
    fn load(&self) -> Result<Vec<VolumeRecord>, StoreFailure>;
    /// Replaces or removes (`None`) a record; durable when it returns.
    fn save(&self, id: &str, record: Option<&VolumeRecord>) -> Result<(), StoreFailure>;
}

impl fmt::Debug for dyn VolumeStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VolumeStore")
    }
}
