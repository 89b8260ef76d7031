//! Pulls image layers and collects unused ones.

use std::fs;
use std::sync::Arc;
use std::time::SystemTime;

use flynn_types::host::Mountspec;

use super::VolumeManager;
use crate::error::LayerError;
use crate::gc::{self, Candidate, GcPolicy, GcReport};
use crate::layer::LayerGuard;
use crate::layer::source::LayerSource;
use crate::mount;

impl VolumeManager {
    /// Returns a mounted layer, pulling it first if necessary. The layer stays mounted while the guard exists.
    pub async fn layer(&self, spec: &Mountspec, source: Arc<dyn LayerSource>) -> Result<LayerGuard, LayerError> {
        self.inner.layers.get_or_pull(spec, source).await
    }

    /// Whether a layer is stored.
    pub fn has_layer(&self, id: &str) -> bool {
        self.inner.layers.get(id).is_some()
    }

    /// Removes the unused layers that `policy` selects.
    pub async fn collect_garbage(&self, policy: &GcPolicy) -> GcReport {
        let layers = self.inner.layers.all();
        let candidates = layers.iter().filter_map(|layer| {
            let meta = fs::metadata(self.inner.layers.squashfs_path(&layer.id)).ok()?;
            Some(Candidate {
                id: layer.id.clone(),
                size_bytes: meta.len(),
                last_used: meta.modified().ok()?,
                pinned: layer.in_use() || layer.is_system(),
            })
        });
        let (free, total) = mount::space(&self.inner.layers.dir).unwrap_or((u64::MAX, 0));
        let mut report = GcReport::default();
        for layer in gc::plan(candidates.collect(), policy, SystemTime::now(), free, total) {
            let Some(info) = self.inner.layers.get(&layer.id).map(|l| l.info()) else { continue };
            let removed = if policy.dry_run { Ok(true) } else { self.inner.layers.remove(&layer.id).await };
            match removed {
                Ok(true) => {
                    report.freed_bytes += layer.size_bytes;
                    report.removed.push(info);
                }
                Ok(false) => {} // a job started using it meanwhile
                Err(err) => report.failed.push((layer.id, err.to_string())),
            }
        }
        report
    }
}
