//! Locks that keep conflicting operations off a volume, and other processes out of the directory.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Inner;
use crate::error::VolumeError;

/// How long to wait for the directory's lock. The previous daemon may be about to exit.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct LockState {
    operation: &'static str,
    /// The number of concurrent readers; `None` for an exclusive operation.
    shared: Option<usize>,
}

/// Excludes other operations on a volume until dropped.
pub(super) struct VolumeLock {
    inner: Arc<Inner>,
    id: String,
}

impl Drop for VolumeLock {
    fn drop(&mut self) {
        let mut busy = self.inner.busy.lock();
        match busy.get_mut(&self.id) {
            Some(LockState { shared: Some(readers), .. }) if *readers > 1 => *readers -= 1,
            _ => {
                busy.remove(&self.id);
            }
        }
    }
}

impl Inner {
    pub(super) fn lock_exclusive(
        self: &Arc<Self>,
        id: &str,
        operation: &'static str,
    ) -> Result<VolumeLock, VolumeError> {
        self.try_lock(id, LockState { operation, shared: None })
    }

    pub(super) fn lock_shared(self: &Arc<Self>, id: &str, operation: &'static str) -> Result<VolumeLock, VolumeError> {
        self.try_lock(id, LockState { operation, shared: Some(1) })
    }

    fn try_lock(self: &Arc<Self>, id: &str, new: LockState) -> Result<VolumeLock, VolumeError> {
        let mut busy = self.busy.lock();
        match (busy.get_mut(id), new.shared) {
            (None, _) => {
                busy.insert(id.to_owned(), new);
            }
            (Some(LockState { shared: Some(readers), .. }), Some(_)) => *readers += 1,
            (Some(running), _) => {
                return Err(VolumeError::Busy { id: id.to_owned(), operation: running.operation.to_owned() });
            }
        }
        drop(busy);
        Ok(VolumeLock { inner: self.clone(), id: id.to_owned() })
    }
}

pub(super) fn lock_directory(root: &Path) -> Result<File, VolumeError> {
    let path = root.join("lock");
    let file = File::create(&path).map_err(VolumeError::io("open", &path))?;
    let start = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(fs::TryLockError::WouldBlock) if start.elapsed() < LOCK_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(20));
            }
            Err(fs::TryLockError::WouldBlock) => return Err(VolumeError::Locked { root: root.to_owned() }),
            Err(fs::TryLockError::Error(err)) => return Err(VolumeError::io("lock", &path)(err)),
        }
    }
}
