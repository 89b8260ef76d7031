//! The reserve of a peer's disk. Below it, each app's database may grow only a little.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The default reserve is a tenth of the disk.
const RESERVE_DIVISOR: u64 = 10;
/// Larger than the host's own reserve, so that a job such as `flynn pg psql` still starts to clean up.
const MIN_RESERVE_BYTES: u64 = 512 << 20;
/// A tenth of a large disk would stop apps while hundreds of gigabytes are free.
const MAX_RESERVE_BYTES: u64 = 20 << 30;
/// An app may take an eighth of the free space. The app that fills the disk exceeds this soon, and leaves most of the reserve to
/// the others.
const ALLOWANCE_DIVISOR: u64 = 8;

/// The disk of one peer. PostgreSQL's peers send it to each other.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Disk {
    pub free_bytes: u64,
    pub reserve_bytes: u64,
}

impl Disk {
    /// Measures the file system of a volume. `reserve_bytes` is the operator's `DISK_RESERVE`.
    pub fn measure(volume: &Path, reserve_bytes: Option<u64>) -> io::Result<Self> {
        let space = rustix::fs::statvfs(volume)?;
        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        let total_bytes = space.f_blocks.saturating_mul(space.f_frsize);
        Ok(Self { free_bytes, reserve_bytes: reserve_bytes.unwrap_or(default_reserve(total_bytes)) })
    }

    /// Returns how much one app may take of a disk that is down to its reserve, or `None` while there is more room.
    pub fn allowance(self) -> Option<u64> {
        (self.free_bytes < self.reserve_bytes).then_some(self.free_bytes / ALLOWANCE_DIVISOR)
    }

    /// Returns the disk that allows apps less. A large disk far below its reserve may still have more room than a small one.
    #[must_use]
    pub fn tighter(self, other: Self) -> Self {
        std::cmp::min_by_key(self, other, |disk| disk.allowance().unwrap_or(u64::MAX))
    }

    /// Returns a standby's disk as it will be when it has caught up: it stores each change in the log and in the table.
    #[must_use]
    pub fn after_replaying(self, lag_bytes: u64) -> Self {
        Self { free_bytes: self.free_bytes.saturating_sub(2 * lag_bytes), ..self }
    }
}

fn default_reserve(total_bytes: u64) -> u64 {
    (total_bytes / RESERVE_DIVISOR).clamp(MIN_RESERVE_BYTES, MAX_RESERVE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn the_default_reserve_is_a_tenth_within_limits() {
        assert_eq!(default_reserve(2 * GIB), GIB / 2);
        assert_eq!(default_reserve(40 * GIB), 4 * GIB);
        assert_eq!(default_reserve(4000 * GIB), 20 * GIB);
    }

    #[test]
    fn apps_are_limited_only_below_the_reserve() {
        assert_eq!(Disk { free_bytes: 8 * GIB, reserve_bytes: 8 * GIB }.allowance(), None);
        assert_eq!(Disk { free_bytes: 8 * GIB, reserve_bytes: 9 * GIB }.allowance(), Some(GIB));
    }
}
