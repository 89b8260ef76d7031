//! Storage for the test job, of the same kind and on the same disks as the daemon's.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use flynn_volume::{ProviderChoice, StoreFailure, VolumeConfig, VolumeManager, VolumeRecord, VolumeStore};
use tempfile::TempDir;

use crate::machine::output;

const POOL_BYTES: u64 = 1 << 30;
/// The kernel frees a loop device a moment after it was unmounted. Until then, its dataset is busy.
const DESTROY_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_DESTROY_ATTEMPTS: usize = 30;

/// Removes its directory, and its dataset or pool, when it is dropped.
pub(super) struct TemporaryStorage {
    dir: TempDir,
    name: String,
    config: VolumeConfig,
}

impl TemporaryStorage {
    pub(super) fn create(daemon: &VolumeConfig) -> anyhow::Result<Self> {
        let root = std::path::absolute(&daemon.root)?;
        let parent = root.ancestors().find(|dir| dir.is_dir()).context("the volumes have no directory")?;
        let dir = tempfile::Builder::new().prefix("check").tempdir_in(parent)?;
        let name = dir.path().file_name().unwrap_or_default().to_string_lossy().into_owned();

        // Without the host's pool, the manager creates one on a file, as a new daemon would.
        let provider = daemon.provider.on_this_host(&daemon.root);
        let mut zfs_pool = format!("flynn-{name}");
        if provider == ProviderChoice::Zfs && output("zfs", &["list", &daemon.zfs_pool]).is_some() {
            zfs_pool = format!("{}/{name}", daemon.zfs_pool);
            output("zfs", &["create", "-o", "mountpoint=none", &zfs_pool])
                .with_context(|| format!("zfs cannot create {zfs_pool}"))?;
        }

        let root = dir.path().join("volumes");
        let config = VolumeConfig { root, provider, zfs_pool, max_zpool_bytes: Some(POOL_BYTES), ..daemon.clone() };
        Ok(Self { dir, name, config })
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns a name that no other trial has.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) async fn open(&self) -> anyhow::Result<VolumeManager> {
        Ok(VolumeManager::open(self.config.clone(), Arc::new(NoRecords)).await?)
    }
}

impl Drop for TemporaryStorage {
    fn drop(&mut self) {
        if self.config.provider != ProviderChoice::Zfs {
            return;
        }
        let name = &self.config.zfs_pool;
        let (program, options) = if name.contains('/') { ("zfs", "-rf") } else { ("zpool", "-f") };
        for _ in 0..MAX_DESTROY_ATTEMPTS {
            if output(program, &["destroy", options, name]).is_some() {
                return;
            }
            std::thread::sleep(DESTROY_RETRY_DELAY);
        }
    }
}

/// The trial's volume need not be found again.
struct NoRecords;

impl VolumeStore for NoRecords {
    fn load(&self) -> Result<Vec<VolumeRecord>, StoreFailure> {
        Ok(Vec::new())
    }

    fn save(&self, _: &str, _: Option<&VolumeRecord>) -> Result<(), StoreFailure> {
        Ok(())
    }
}
