//! Mounts of this machine.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustix::io::Errno;
use rustix::mount::UnmountFlags;

/// Unmounts all below the given directories, innermost first.
pub(super) fn unmount_below(directories: &[&Path]) -> anyhow::Result<()> {
    let table = std::fs::read_to_string("/proc/self/mountinfo").context("read the mounts")?;
    for target in mounts_below(&table, directories).into_iter().rev() {
        match rustix::mount::unmount(&target, UnmountFlags::DETACH) {
            // An earlier unmount can propagate to this mount.
            Ok(()) | Err(Errno::NOENT | Errno::INVAL) => {}
            Err(err) => return Err(err).with_context(|| format!("unmount {}", target.display())),
        }
    }
    Ok(())
}

/// Returns the mount points below the directories, each before those inside it.
///
/// The table's own order does not do: since Linux 6.8 it lists mounts as they were created, and a job's mapped volume
/// is created before the file system that it is then attached to.
fn mounts_below(table: &str, directories: &[&Path]) -> Vec<PathBuf> {
    let targets = table.lines().filter_map(|line| line.split(' ').nth(4)).map(unescape);
    let mut below: Vec<_> = targets
        .filter(|target| directories.iter().any(|directory| target.starts_with(directory) && target != directory))
        .collect();
    below.sort();
    below
}

/// The kernel writes blanks and backslashes as `\ooo`.
fn unescape(text: &str) -> PathBuf {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        let code = after.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match code {
            Some(code) => {
                out.push(char::from(code));
                rest = &after[3..];
            }
            None => {
                out.push('\\');
                rest = after;
            }
        }
    }
    out.push_str(rest);
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_below_the_directories_are_selected() {
        let table = "1 0 8:1 / / rw - ext4 a rw\n2 1 0:3 / /v rw - ext4 b rw\n3 1 0:4 / /v/a\\040b rw - ext4 c rw\n4 1 0:4 / /vx rw - ext4 c rw\n";
        assert_eq!(mounts_below(table, &[Path::new("/v")]), [PathBuf::from("/v/a b")]);
    }

    #[test]
    fn a_volume_that_the_kernel_lists_before_its_parent_is_ordered_after_it() {
        let table = "7 9 0:5 / /v/job/volume rw - zfs a rw\n9 1 7:1 / /v/job rw - ext4 b rw\n";

        let mounts = mounts_below(table, &[Path::new("/v")]);

        assert_eq!(mounts, [Path::new("/v/job"), Path::new("/v/job/volume")]);
    }
}
