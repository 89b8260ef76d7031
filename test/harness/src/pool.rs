//! The hosts' ZFS pools, on machines with ZFS. A pool stays imported after its host is killed, so the harness exports
//! it on a power cut; its file stays on the host's disk.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::wait::wait_until;

/// The kernel releases a dead host's mounts shortly after its processes exit.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the kernel has a pool of that name.
pub(crate) fn is_imported(name: &str) -> bool {
    Path::new("/dev/zfs").exists() && zpool(&["list", name]).is_ok()
}

/// Exports the pool, so that the host can import it at its next boot. [`crate::leaks`] reports a pool that stays
/// imported.
pub(crate) fn export(name: &str) {
    if is_imported(name) {
        let _ = wait_until(UNMOUNT_TIMEOUT, "the pool is exported", || zpool(&["export", "-f", name]));
    }
}

fn zpool(arguments: &[&str]) -> Result<(), String> {
    let output = Command::new("zpool").args(arguments).stdin(Stdio::null()).output().map_err(|err| err.to_string())?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}
