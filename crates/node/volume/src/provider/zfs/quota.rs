//! The size limits of volumes.
//!
//! ZFS lets writes exceed a quota a little, but refuses a new quota below the usage. The same files may also take more
//! room in another pool. A volume that was full must still move and be restored, so its copy may exceed the limit.

use super::run;
use crate::error::VolumeError;

/// A copy may exceed the limit by this share, which covers pools with other sectors or parity.
const EXCESS_SHARE: u64 = 8;
/// And by this much, for the writes that were under way when the original became full.
const EXCESS_BYTES: u64 = 16 << 20;

/// Returns the room that a copy may take in a volume with this limit.
pub(super) fn largest_copy(limit: u64) -> u64 {
    limit.saturating_add(limit / EXCESS_SHARE + EXCESS_BYTES)
}

pub(super) fn set(dataset: &str, bytes: u64) -> Result<(), VolumeError> {
    run("zfs", ["set", &format!("refquota={bytes}"), dataset]).map(drop)
}

/// Changes the limit of a volume. Fails unless its files fit.
pub(super) fn resize(dataset: &str, id: &str, limit: u64) -> Result<(), VolumeError> {
    let used_bytes = used_bytes(dataset)?;
    if used_bytes > limit {
        return Err(VolumeError::TooSmall { id: id.to_owned(), used_bytes, size_bytes: limit });
    }

    set(dataset, limit)
}

/// Limits a dataset that holds a copy. One that exceeds the limit is full until files are deleted.
pub(super) fn limit_copy(dataset: &str, id: &str, limit: u64) -> Result<(), VolumeError> {
    let used_bytes = used_bytes(dataset)?;
    if used_bytes > largest_copy(limit) {
        return Err(VolumeError::TooSmall { id: id.to_owned(), used_bytes, size_bytes: limit });
    }

    set(dataset, limit.max(used_bytes))
}

fn used_bytes(dataset: &str) -> Result<u64, VolumeError> {
    // The usage lacks recent writes and deletions until the pool has synced.
    let pool = dataset.split('/').next().unwrap_or(dataset);
    run("zpool", ["sync", pool])?;

    let referenced = run("zfs", ["get", "-H", "-p", "-o", "value", "referenced", dataset])?;
    Ok(referenced.trim().parse().unwrap_or(0))
}
