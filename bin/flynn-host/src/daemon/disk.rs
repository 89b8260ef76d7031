//! Watches the host's disks, and keeps a reserve on them for running jobs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use flynn_host::{DiskUsage, Host};
use flynn_logmux::LogMux;
use flynn_volume::{GcPolicy, ProviderKind, VolumeManager};
use tracing::warn;

use super::settings::Settings;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The reserve is a twentieth of a disk, and at most this.
const MAX_RESERVE_BYTES: u64 = 1 << 30;
const WARNING_PERCENTS: [u8; 2] = [80, 90];

/// Publishes the usage of the fuller one of the state's disk and the volumes' pool.
pub(super) async fn watch(host: Arc<Host>, volumes: VolumeManager, logs: LogMux, settings: Arc<Settings>) {
    let mut last = DiskUsage::default();
    loop {
        let (manager, settings) = (volumes.clone(), Arc::clone(&settings));
        let measuring = flynn_tasks::blocking(move || {
            manager.prune_workspaces();
            measure(&manager, &settings)
        });
        let Ok(usage) = measuring.await else { return };
        host.set_disk_usage(usage);
        if WARNING_PERCENTS.iter().any(|limit| (last.used_percent + 1..=usage.used_percent).contains(limit)) {
            warn!(used_percent = usage.used_percent, "the disk is filling up");
        }
        if usage.is_full && !last.is_full {
            logs.delete_rotated().await;
            let report = volumes.collect_garbage(&GcPolicy::everything_unused()).await;
            warn!(
                freed_bytes = report.freed_bytes,
                "the disk is full: refusing new jobs, and removing old logs and layers"
            );
        }
        last = usage;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn measure(volumes: &VolumeManager, settings: &Settings) -> DiskUsage {
    // Blocks that only root may use count neither as used nor as free, as in df(1).
    let space = |dir: &Path| {
        let disk = rustix::fs::statvfs(dir).ok()?;
        Some((disk.f_bavail * disk.f_frsize, (disk.f_blocks - disk.f_bfree + disk.f_bavail) * disk.f_frsize))
    };
    let pool = Some(volumes.status()).filter(|status| matches!(status.provider, ProviderKind::Zfs { .. }));
    let of_volumes = pool.map(|pool| (pool.free_bytes, pool.total_bytes)).or_else(|| space(&settings.options.volpath));
    usage([of_volumes, space(&settings.state_dir)].map(Option::unwrap_or_default))
}

/// Takes the free and the total bytes of each disk; a total of zero is unknown.
fn usage(disks: [(u64, u64); 2]) -> DiskUsage {
    let disks = || disks.into_iter().filter(|(_, total)| *total > 0);
    let used = disks().map(|(free, total)| (total.saturating_sub(free), total));
    let (percent, used_bytes, total_bytes) =
        used.map(|(used, total)| (used * 100 / total, used, total)).max().unwrap_or_default();
    DiskUsage {
        used_bytes,
        total_bytes,
        used_percent: u8::try_from(percent).unwrap_or(100),
        is_full: disks().any(|(free, total)| free < MAX_RESERVE_BYTES.min(total / 20)),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_disk_is_full_when_only_its_reserve_is_left() {
        let of = |disk| super::usage([disk, (0, 0)]);
        assert_eq!(
            [(5, 100), (4, 100), (2 << 30, 100 << 30)].map(of).map(|it| (it.used_percent, it.is_full)),
            [(95, false), (96, true), (98, false)]
        );
    }
}
