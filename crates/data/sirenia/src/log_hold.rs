//! The controller's request that a peer keeps the log which the archive lacks, and the room that such log may take.
//!
//! Every peer gets the request, because any of them may be the next primary. The request is a file on the volume, so it also
//! protects the log while the server starts. It expires, because a peer may be down when the destination is removed, and a
//! controller of an earlier release never withdraws it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use flynn_durable::AtomicFile;
use tokio::sync::Notify;

use crate::Disk;

const HOLD_FILE: &str = "archive_hold";
/// The controller repeats its request twice a minute. Apps keep writing during a repair of the platform, which may take hours.
const HOLD_LIFETIME: Duration = Duration::from_secs(6 * 3600);
/// The log may take a tenth of the disk.
const LIMIT_DIVISOR: u64 = 10;
/// A quarter of the disk stays free. A host warns when a fifth is left, and purges deleted data when a tenth is left.
const FREE_DIVISOR: u64 = 4;

pub struct LogHold {
    volume: PathBuf,
    changed: Notify,
}

impl LogHold {
    pub fn new(volume: &Path) -> Self {
        Self { volume: volume.to_owned(), changed: Notify::new() }
    }

    /// Returns the position at which the archive ends, or `None` if no archive waits for this peer's log.
    pub fn position(&self) -> Option<u64> {
        let path = self.volume.join(HOLD_FILE);
        let age = path.metadata().ok()?.modified().ok()?.elapsed().unwrap_or_default();
        if age > HOLD_LIFETIME {
            return None;
        }
        std::fs::read_to_string(path).ok()?.parse().ok()
    }

    /// Returns how much log may wait for the archive now. `reserve_bytes` is the operator's `DISK_RESERVE`.
    ///
    /// The disk is the volume's file system, so a volume with a size of its own counts with that size.
    pub fn limit_bytes(&self, reserve_bytes: Option<u64>) -> io::Result<u64> {
        let space = rustix::fs::statvfs(&self.volume)?;
        let total_bytes = space.f_blocks.saturating_mul(space.f_frsize);
        Ok(limit_bytes(total_bytes, Disk::measure(&self.volume, reserve_bytes)?))
    }

    /// Waits until the controller has renewed or withdrawn its request, or until the time is over.
    pub async fn wait_until_changed(&self, timeout: Duration) {
        let _ = tokio::time::timeout(timeout, self.changed.notified()).await; // the caller acts in both cases
    }

    pub(crate) async fn set(&self, position: Option<u64>) -> io::Result<()> {
        let path = self.volume.join(HOLD_FILE);
        let written = flynn_tasks::blocking(move || match position {
            Some(position) => AtomicFile::new(&path).write(position.to_string()),
            None => std::fs::remove_file(path),
        });
        match written.await? {
            Err(err) if position.is_none() && err.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }

        self.changed.notify_one();
        Ok(())
    }
}

/// Several servers may share a disk, so the free space counts too. The log gives way a tenth of the disk before apps would be
/// limited, because PostgreSQL frees it only at a checkpoint.
fn limit_bytes(total_bytes: u64, disk: Disk) -> u64 {
    let limit = total_bytes / LIMIT_DIVISOR;
    let min_free_bytes = (total_bytes / FREE_DIVISOR).max(disk.reserve_bytes.saturating_add(limit));
    if disk.free_bytes < min_free_bytes { 0 } else { limit }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn the_log_takes_a_tenth_of_a_disk_that_has_room() {
        for (name, total, free, reserve, limit) in [
            ("an empty disk", 100_000, 99_000, 10_000, 10_000),
            ("three quarters are used", 100_000, 25_000, 10_000, 10_000),
            ("the host will warn soon", 100_000, 24_999, 10_000, 0),
            ("the operator's reserve is near", 100_000, 49_999, 40_000, 0),
            ("a small volume with room", 1000, 700, 512, 100),
            ("a small volume near its reserve", 1000, 600, 512, 0),
        ] {
            assert_eq!(limit_bytes(total, Disk { free_bytes: free, reserve_bytes: reserve }), limit, "{name}");
        }
    }

    #[tokio::test]
    async fn a_request_survives_a_restart_until_it_expires_or_is_withdrawn() {
        let volume = tempfile::tempdir().unwrap();
        LogHold::new(volume.path()).set(Some(7)).await.unwrap();
        let hold = LogHold::new(volume.path());
        assert_eq!(hold.position(), Some(7));

        let file = std::fs::File::open(volume.path().join(HOLD_FILE)).unwrap();
        file.set_modified(SystemTime::now() - HOLD_LIFETIME * 2).unwrap();
        assert_eq!(hold.position(), None);

        for position in [Some(8), None, None] {
            hold.set(position).await.unwrap();
            assert_eq!(hold.position(), position);
        }
    }
}
