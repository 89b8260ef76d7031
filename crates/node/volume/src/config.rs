//! Settings of a manager.

use std::path::{Path, PathBuf};

use flynn_types::id::HostId;

/// Selects a host's default provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProviderChoice {
    /// The provider that already holds the host's volumes. On a new host: ZFS if its kernel module and command exist,
    /// else directories.
    #[default]
    Auto,
    Zfs,
    Dir,
}

impl ProviderChoice {
    /// Returns the provider that a manager of the volumes below `root` would use.
    pub fn on_this_host(self, root: &Path) -> Self {
        self.resolve(root, crate::provider::zfs::ZfsProvider::is_available())
    }

    /// Resolves `Auto` for the volumes below `root`. A host keeps its first provider even if ZFS is later installed or
    /// removed. Otherwise it would find no volumes in the other provider and delete their records.
    pub(crate) fn resolve(self, root: &Path, zfs_available: bool) -> Self {
        let existing = |provider: &str| root.join(provider).is_dir();
        match self {
            Self::Auto if existing("zfs") => Self::Zfs,
            Self::Auto if existing("dir") => Self::Dir,
            Self::Auto if zfs_available => Self::Zfs,
            Self::Auto => Self::Dir,
            chosen => chosen,
        }
    }
}

/// Settings of a [`crate::VolumeManager`].
#[derive(Clone, Debug)]
pub struct VolumeConfig {
    /// The directory for all volumes, layers and scratch space. Created if missing.
    pub root: PathBuf,
    pub provider: ProviderChoice,
    /// The ZFS pool. A host that never had one creates it on a file below `root`.
    pub zfs_pool: String,
    /// Largest file for a new file-backed pool, in bytes. `None`: 70 % of the file system.
    pub max_zpool_bytes: Option<u64>,
    pub host_id: HostId,
    /// With less free space, no layer is pulled and no root file system is created.
    pub min_free_bytes: u64,
}

impl VolumeConfig {
    /// Default pool name and a reserve of 64 MiB.
    pub fn new(root: impl Into<PathBuf>, host_id: HostId) -> Self {
        Self {
            root: root.into(),
            provider: ProviderChoice::Auto,
            zfs_pool: "flynn-default".into(),
            max_zpool_bytes: None,
            host_id,
            min_free_bytes: 64 << 20,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ProviderChoice::{Auto, Dir, Zfs};

    #[test]
    fn a_host_keeps_its_first_provider() {
        for (existing, zfs_available, expected) in [
            (None, true, Zfs),
            (None, false, Dir),
            (Some("zfs"), false, Zfs), // an upgraded kernel without the module
            (Some("zfs"), true, Zfs),
            (Some("dir"), true, Dir), // ZFS was installed later
            (Some("dir"), false, Dir),
        ] {
            let root = tempfile::tempdir().unwrap();
            if let Some(existing) = existing {
                std::fs::create_dir(root.path().join(existing)).unwrap();
            }
            assert_eq!(Auto.resolve(root.path(), zfs_available), expected, "{existing:?} {zfs_available}");
            assert_eq!(Dir.resolve(root.path(), zfs_available), Dir, "an explicit choice wins");
        }
    }
}
