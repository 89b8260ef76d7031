//! Preserves the listed state of files that may change before the stream reaches them.
//!
//! Files that are likely to be written are copied. The others are kept open, which preserves a file that the job deletes
//! or replaces. Hard links would need no descriptors, but would change the ctime by which writes are noticed.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

use super::codec::Kind;
use super::open_files::OpenFiles;
use super::scan::{Listing, Stamp, Tree, data_ranges};
use super::write::copy_range;

/// A file that changed within this time is expected to change again.
const BUSY_WINDOW: Duration = Duration::from_secs(60);
const RECENT_WINDOW: Duration = Duration::from_secs(3600);
/// The time for each precaution: copying recent files, and opening the others.
const PRECAUTION_TIMEOUT: Duration = Duration::from_millis(500);
/// A copy that would need a faster disk than this is not even begun.
const MAX_BYTES_PER_MILLISECOND: u128 = 2 << 20;
/// The deadline is checked after so many bytes.
const CHUNK_BYTES: u64 = 4 << 20;
/// A host counts as full with less than a twentieth of its disk free, or on a large disk with less than this.
const MAX_RESERVE_BYTES: u64 = 1 << 30;

/// The places where a backup may preserve files.
pub(crate) struct Storage {
    /// Emptied at startup. It lies outside the volume, so copies do not count against the volume's size.
    pub(crate) temp_dir: PathBuf,
    pub(crate) descriptors: Arc<Semaphore>,
}

/// The order in which files are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Mapped,
    OpenAndBusy,
    Busy,
    Open,
    Recent,
}

pub(super) enum SavedFile {
    Copy(PathBuf),
    Open { file: File, _permit: OwnedSemaphorePermit },
}

/// Preserved files by their index in the listing. Removes the copies when dropped.
#[derive(Default)]
pub(super) struct SavedFiles {
    files: HashMap<usize, SavedFile>,
    dir: Option<PathBuf>,
    /// Files that are being written but have no copy, with the reason.
    pub(super) uncopied: Vec<(usize, io::Error)>,
}

impl SavedFiles {
    pub(super) fn take(&mut self, index: usize) -> Option<SavedFile> {
        self.files.remove(&index)
    }

    /// Copies the files that are likely to change, as far as time and room allow.
    pub(super) fn copy_busy_files(
        &mut self,
        tree: &Tree,
        listing: &Listing,
        open_files: &OpenFiles,
        storage: &Storage,
        deadline: Instant,
    ) -> io::Result<()> {
        let now = nanos_since_epoch();
        let mut queue = Vec::new();
        for (index, (entry, stamp)) in listing.iter().enumerate() {
            if let (Kind::File { .. }, Some(urgency)) = (&entry.kind, urgency(stamp, open_files, now)) {
                queue.push((urgency, stamp.size_bytes, index));
            }
        }
        queue.sort_unstable();

        let (free_bytes, total_bytes) = crate::mount::space(&storage.temp_dir)?;
        let mut room_bytes = free_bytes.saturating_sub(MAX_RESERVE_BYTES.min(total_bytes / 20)) / 2;
        let dir = storage.temp_dir.join(uuid::Uuid::new_v4().to_string());
        DirBuilder::new().mode(0o700).create(&dir)?;
        self.dir = Some(dir.clone());

        let precaution_deadline = deadline.min(Instant::now() + PRECAUTION_TIMEOUT);
        for (urgency, _, index) in queue {
            let (entry, stamp) = &listing[index];
            let path = dir.join(index.to_string());
            let deadline = if urgency == Urgency::Recent { precaution_deadline } else { deadline };

            let copied = check_deadline(deadline).and_then(|()| {
                let source = tree.open_if_still_a_file(&entry.path)?.ok_or(io::ErrorKind::NotFound)?;
                let copied = copy(&source, stamp, &File::create_new(&path)?, &mut room_bytes, deadline);
                copied.inspect_err(|_| drop(fs::remove_file(&path)))
            });
            match copied {
                Ok(()) => drop(self.files.insert(index, SavedFile::Copy(path))),
                Err(_) if urgency == Urgency::Recent => {}
                Err(err) => self.uncopied.push((index, err)),
            }
        }
        Ok(())
    }

    /// Opens as many of the other files as time and descriptors allow, beginning with those that are sent last.
    pub(super) fn open_other_files(&mut self, tree: &Tree, listing: &Listing, storage: &Storage, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + PRECAUTION_TIMEOUT);
        for (index, (entry, _)) in listing.iter().enumerate().rev() {
            if !matches!(entry.kind, Kind::File { .. }) || self.files.contains_key(&index) {
                continue;
            }
            let Ok(permit) = storage.descriptors.clone().try_acquire_owned() else { return };
            if Instant::now() > deadline {
                return;
            }
            if let Ok(Some(file)) = tree.open_if_still_a_file(&entry.path) {
                self.files.insert(index, SavedFile::Open { file, _permit: permit });
            }
        }
    }
}

impl Drop for SavedFiles {
    fn drop(&mut self) {
        if let Some(dir) = &self.dir
            && let Err(err) = fs::remove_dir_all(dir)
        {
            warn!(path = %dir.display(), error = %err, "cannot remove the files that a backup has copied aside");
        }
    }
}

pub(super) fn nanos_since_epoch() -> i128 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos().cast_signed()
}

fn urgency(stamp: &Stamp, open_files: &OpenFiles, now: i128) -> Option<Urgency> {
    let age = now - stamp.ctime;
    let is_open = open_files.open.contains(&stamp.inode);
    if open_files.mapped.contains(&stamp.inode) {
        Some(Urgency::Mapped)
    } else if age < BUSY_WINDOW.as_nanos().cast_signed() {
        Some(if is_open { Urgency::OpenAndBusy } else { Urgency::Busy })
    } else if is_open {
        Some(Urgency::Open)
    } else {
        (age < RECENT_WINDOW.as_nanos().cast_signed()).then_some(Urgency::Recent)
    }
}

fn copy(source: &File, stamp: &Stamp, target: &File, room_bytes: &mut u64, deadline: Instant) -> io::Result<()> {
    if rustix::fs::ioctl_ficlone(target, source).is_err() {
        let ranges = data_ranges(source.as_fd(), stamp.size_bytes)?;
        let bytes: u64 = ranges.iter().map(|(start, end)| end - start).sum();
        if bytes > *room_bytes {
            return Err(io::Error::other("the host's disk has too little room for a copy"));
        }
        if u128::from(bytes) / MAX_BYTES_PER_MILLISECOND
            > deadline.saturating_duration_since(Instant::now()).as_millis()
        {
            return Err(out_of_time());
        }

        for (mut start, end) in ranges {
            while start < end {
                check_deadline(deadline)?;
                copy_range(source, target, start, end.min(start + CHUNK_BYTES))?;
                start += CHUNK_BYTES;
            }
        }
        target.set_len(stamp.size_bytes)?;
        // Even the smallest file takes a block.
        *room_bytes = room_bytes.saturating_sub(bytes.next_multiple_of(4096));
    }

    if Stamp::of(&rustix::fs::fstat(source)?) != *stamp {
        return Err(io::Error::other("a process outside of the job writes to the volume"));
    }
    Ok(())
}

fn check_deadline(deadline: Instant) -> io::Result<()> {
    if Instant::now() > deadline { Err(out_of_time()) } else { Ok(()) }
}

fn out_of_time() -> io::Error {
    io::Error::other("the busy files are too large to be copied during a pause")
}
