//! Finds the files that processes are writing to.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;

use rustix::io::Errno;

/// Inode numbers only, because on Btrfs a mapping names another device than the file does. A file of another file system
/// with the same number costs no more than a needless copy.
#[derive(Debug, Default)]
pub(super) struct OpenFiles {
    /// Open for writing.
    pub(super) open: HashSet<u64>,
    /// Mapped for writing. Such a file can change while its times stay the same.
    pub(super) mapped: HashSet<u64>,
}

impl OpenFiles {
    pub(super) fn of(processes: &[u32]) -> io::Result<Self> {
        let mut files = Self::default();
        for pid in processes {
            match files.add(*pid) {
                // The process has ended.
                Err(err) if matches!(Errno::from_io_error(&err), Some(Errno::NOENT | Errno::SRCH)) => {}
                added => added?,
            }
        }
        Ok(files)
    }

    fn add(&mut self, pid: u32) -> io::Result<()> {
        let maps = fs::read(format!("/proc/{pid}/maps"))?;
        self.mapped.extend(String::from_utf8_lossy(&maps).lines().filter_map(writable_inode));

        for descriptor in fs::read_dir(format!("/proc/{pid}/fd"))?.flatten() {
            // The mode of the link says how the file was opened.
            if descriptor.metadata().is_ok_and(|link| link.mode() & 0o200 != 0)
                && let Ok(file) = fs::metadata(descriptor.path())
                && file.is_file()
            {
                self.open.insert(file.ino());
            }
        }
        Ok(())
    }
}

/// Returns the inode of a line of proc_pid_maps(5), if writes to that memory reach a file.
fn writable_inode(line: &str) -> Option<u64> {
    let mut fields = line.split_ascii_whitespace();
    let permissions = fields.nth(1)?;
    // Shared memory is listed as a deleted file.
    if !permissions.contains('w') || !permissions.ends_with('s') || line.ends_with(" (deleted)") {
        return None;
    }
    fields.nth(2)?.parse().ok()
}
