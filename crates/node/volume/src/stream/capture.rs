//! Sends a tree that jobs are changing, as it was at one moment.
//!
//! The listing is from one moment if the jobs were paused for it, or if a second listing equals it. A file's data is from
//! that moment if it was copied aside during the pause, or if its stamp is still the listed one after it has been read.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use flynn_types::error::with_causes;

use super::codec::{BLOCK_BYTES, Encoder, Entry, Header, Item, Kind};
use super::open_files::OpenFiles;
use super::scan::{EntryCache, Listing, Stamp, Tree, data_ranges};
use super::send::{blocks, write_error};
use super::set_aside::{SavedFile, SavedFiles, Storage, nanos_since_epoch};
use super::tar::TarWriter;
use crate::error::StreamError;
use crate::manager::{Exactness, ExportFormat};

/// The clock for the times of files ticks every 10 ms or faster. A write within the same tick may leave a stamp as it is.
const CLOCK_TICK_MARGIN: Duration = Duration::from_millis(20);
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_NAMED_FILES: usize = 5;

/// The jobs that may write to a volume. All methods block.
pub trait VolumeUsers {
    /// Returns the ids of their processes.
    fn processes(&self) -> Vec<u32>;

    /// Runs `work` while the jobs are paused, and gives it the time by which it must return. Fails with the reason
    /// unless they were paused for the whole time.
    fn while_paused(&self, work: &mut dyn FnMut(Instant)) -> Result<(), String>;
}

enum Output<'a> {
    Stream(Encoder<&'a mut dyn Write>),
    Tar(TarWriter<&'a mut dyn Write>),
}

impl<'a> Output<'a> {
    fn new(format: ExportFormat, out: &'a mut dyn Write) -> io::Result<Self> {
        Ok(match format {
            ExportFormat::Stream => Self::Stream(Encoder::new(out, &Header::of_backup())?),
            ExportFormat::Tar => Self::Tar(TarWriter::new(out)),
        })
    }

    /// `ranges` are those of a file's data.
    fn entry(&mut self, entry: Entry, ranges: &[(u64, u64)]) -> io::Result<()> {
        match self {
            Self::Stream(encoder) => encoder.item(&Item::Entry(entry)),
            Self::Tar(writer) => writer.entry(&entry, ranges),
        }
    }

    fn data(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Stream(encoder) => encoder.data(offset, bytes),
            Self::Tar(writer) => writer.data(bytes),
        }
    }

    fn finish(self) -> io::Result<()> {
        match self {
            Self::Stream(encoder) => encoder.finish(),
            Self::Tar(writer) => writer.finish(),
        }
    }
}

/// A listed tree that is ready to be sent.
pub(crate) struct Capture {
    tree: Tree,
    listing: Listing,
    saved: SavedFiles,
    /// Why no files were copied aside.
    pause_failure: Option<String>,
}

impl Capture {
    /// Only lists the tree.
    pub(crate) fn live(root: &Path) -> Result<Self, StreamError> {
        let tree = Tree::open(root)?;
        let listing = tree.list(&EntryCache::new(), None)?;
        Ok(Self { tree, listing, saved: SavedFiles::default(), pause_failure: None })
    }

    /// Lists the tree at one moment, and preserves the files that are likely to change.
    pub(crate) fn exact(root: &Path, users: &dyn VolumeUsers, storage: &Storage) -> Result<Self, StreamError> {
        // The first listing does the slow work while the jobs still run.
        let settled_before = nanos_since_epoch() - CLOCK_TICK_MARGIN.as_nanos().cast_signed();
        let Self { tree, listing: first, .. } = Self::live(root)?;
        let reusable = first.iter().filter(|(_, stamp)| stamp.links == 1 && stamp.ctime < settled_before);
        let cache: EntryCache<'_> = reusable.map(|listed| (listed.0.path.as_slice(), listed)).collect();

        let mut pause_failure = None;
        if !users.processes().is_empty() {
            let mut outcome = Err("the job was not paused".to_owned());
            let paused = users.while_paused(&mut |deadline| {
                outcome = list_and_save(&tree, &cache, users, storage, deadline).map_err(reason);
            });
            match paused.and(outcome) {
                Ok((listing, saved)) => return Ok(Self { tree, listing, saved, pause_failure }),
                Err(reason) => pause_failure = Some(reason),
            }
        }

        // Without a pause, the copy is still exact if nothing changes.
        sync_mapped_files(&tree, &first, users)?;
        std::thread::sleep(CLOCK_TICK_MARGIN);
        let listing = tree.list(&cache, None)?;
        if listing != first {
            return Err(changed(&differences(&first, &listing), pause_failure.as_deref()));
        }

        let mut saved = SavedFiles::default();
        saved.open_other_files(&tree, &listing, storage, Instant::now() + OPEN_TIMEOUT);
        Ok(Self { tree, listing, saved, pause_failure })
    }

    pub(crate) fn send(
        mut self,
        exactness: Exactness,
        format: ExportFormat,
        out: &mut dyn Write,
    ) -> Result<(), StreamError> {
        if exactness == Exactness::Required {
            self.check_uncopied_files()?;
        }

        let mut buffered = BufWriter::with_capacity(2 * BLOCK_BYTES, out);
        let sent = self.encode(exactness, format, &mut buffered);
        // Discard the rest after a failure. The caller can report the reason as long as nothing has been sent.
        drop(buffered.into_parts());
        sent
    }

    /// Fails before the first byte if a busy file that has no copy has already changed.
    fn check_uncopied_files(&self) -> Result<(), StreamError> {
        let Some((_, cause)) = self.saved.uncopied.first() else { return Ok(()) };
        std::thread::sleep(CLOCK_TICK_MARGIN);

        let mut paths = Vec::new();
        for (index, _) in &self.saved.uncopied {
            let (entry, listed) = &self.listing[*index];
            let current = self.tree.stamp(&entry.path);
            if current.is_some_and(|current| current.inode == listed.inode && current.mtime != listed.mtime) {
                paths.push(entry.path.as_slice());
            }
        }
        if paths.is_empty() { Ok(()) } else { Err(changed(&paths, Some(&cause.to_string()))) }
    }

    fn encode(&mut self, exactness: Exactness, format: ExportFormat, out: &mut dyn Write) -> Result<(), StreamError> {
        let mut output = Output::new(format, out).map_err(write_error)?;

        let (mut vanished, mut buffer) = (BTreeSet::new(), vec![0; BLOCK_BYTES]);
        for (index, (mut entry, listed)) in std::mem::take(&mut self.listing).into_iter().enumerate() {
            if matches!(&entry.kind, Kind::HardLink { to } if vanished.contains(to)) {
                entry.kind = Kind::File { size_bytes: 0, patch: false };
            }
            if !matches!(entry.kind, Kind::File { .. }) {
                output.entry(entry, &[]).map_err(write_error)?;
                continue;
            }

            let path = entry.path.clone();
            let full_path = self.tree.full_path(&path);
            let saved = self.saved.take(index);
            let must_check = exactness == Exactness::Required && !matches!(saved, Some(SavedFile::Copy(_)));
            let opened = match saved {
                // The copy's room is free again as soon as it has been sent.
                Some(SavedFile::Copy(copy)) => {
                    File::open(&copy).and_then(|it| fs::remove_file(copy).map(|()| Some(it)))
                }
                Some(SavedFile::Open { file, .. }) => Ok(Some(file)),
                None => self.tree.open_if_still_a_file(&path),
            };
            let Some(file) = opened.map_err(StreamError::io("open", &full_path))? else {
                if must_check {
                    return Err(changed(&[&path], self.pause_failure.as_deref()));
                }
                vanished.insert(path);
                continue;
            };

            // Only the second check proves anything. The first saves reading a file that has already changed.
            if must_check {
                self.check_unchanged(&file, &path, &listed)?;
            }
            encode_file(&mut output, entry, &file, &full_path, &mut buffer)?;
            if must_check {
                self.check_unchanged(&file, &path, &listed)?;
            }
        }
        output.finish().map_err(write_error)
    }

    fn check_unchanged(&self, file: &File, path: &[u8], listed: &Stamp) -> Result<(), StreamError> {
        let stat = rustix::fs::fstat(file).map_err(io::Error::from);
        let current = Stamp::of(&stat.map_err(StreamError::io("read", self.tree.full_path(path)))?);
        if current == *listed {
            return Ok(());
        }

        // Deleting, renaming or linking a file changes its ctime too. Only the mtime can show a write then.
        let is_data_same = Stamp { ctime: listed.ctime, links: listed.links, ..current } == *listed;
        let is_moved = || self.tree.stamp(path).is_none_or(|at_path| at_path.inode != listed.inode);
        if is_data_same && (current.links != listed.links || is_moved()) {
            return Ok(());
        }
        Err(changed(&[path], self.pause_failure.as_deref()))
    }
}

/// The work during the pause.
fn list_and_save(
    tree: &Tree,
    cache: &EntryCache<'_>,
    users: &dyn VolumeUsers,
    storage: &Storage,
    deadline: Instant,
) -> Result<(Listing, SavedFiles), StreamError> {
    let next_tick = Instant::now() + CLOCK_TICK_MARGIN;
    let listing = tree.list(cache, Some(deadline))?;
    let open_files = open_files(users)?;

    let mut saved = SavedFiles::default();
    let copied = saved.copy_busy_files(tree, &listing, &open_files, storage, deadline);
    copied.map_err(StreamError::io("copy files to", &storage.temp_dir))?;
    for (index, cause) in &saved.uncopied {
        let (entry, stamp) = &listing[*index];
        if open_files.mapped.contains(&stamp.inode) {
            return Err(StreamError::Inexact(format!("{} cannot be copied: {cause}", name(&entry.path))));
        }
    }
    saved.open_other_files(tree, &listing, storage, deadline);

    std::thread::sleep(next_tick.saturating_duration_since(Instant::now()));
    Ok((listing, saved))
}

fn open_files(users: &dyn VolumeUsers) -> Result<OpenFiles, StreamError> {
    OpenFiles::of(&users.processes()).map_err(StreamError::io("find the job's open files in", "/proc"))
}

/// A write to a mapped page changes the file's times only if the page is clean, so this makes all pages clean.
fn sync_mapped_files(tree: &Tree, listing: &Listing, users: &dyn VolumeUsers) -> Result<(), StreamError> {
    let mapped = open_files(users)?.mapped;
    for (entry, _) in listing.iter().filter(|(_, stamp)| mapped.contains(&stamp.inode)) {
        let synced = tree.open_if_still_a_file(&entry.path).and_then(|file| file.map_or(Ok(()), |it| it.sync_data()));
        synced.map_err(StreamError::io("sync", tree.full_path(&entry.path)))?;
    }
    Ok(())
}

/// Sends a file with the size that it has now.
fn encode_file(
    output: &mut Output<'_>,
    mut entry: Entry,
    file: &File,
    path: &Path,
    buffer: &mut [u8],
) -> Result<(), StreamError> {
    let size_bytes = file.metadata().map_err(StreamError::io("read", path))?.len();
    entry.kind = Kind::File { size_bytes, patch: false };
    let ranges = data_ranges(file.as_fd(), size_bytes).map_err(StreamError::io("read", path))?;
    output.entry(entry, &ranges).map_err(write_error)?;

    for (offset, len) in ranges.into_iter().flat_map(|(start, end)| blocks(start, end)) {
        match file.read_exact_at(&mut buffer[..len], offset) {
            Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => break, // truncated meanwhile
            read => read.map_err(StreamError::io("read", path))?,
        }
        output.data(offset, &buffer[..len]).map_err(write_error)?;
    }
    Ok(())
}

/// Returns the paths whose entries differ, files before directories.
fn differences<'a>(before: &'a Listing, after: &'a Listing) -> Vec<&'a [u8]> {
    let mut remaining: HashMap<&[u8], _> = before.iter().map(|listed| (listed.0.path.as_slice(), listed)).collect();
    let mut different = Vec::new();
    for listed in after {
        if remaining.remove(listed.0.path.as_slice()) != Some(listed) {
            different.push(&listed.0);
        }
    }
    different.extend(remaining.into_values().map(|(entry, _)| entry));

    different.sort_by_key(|&entry| (entry.kind == Kind::Dir, &entry.path));
    different.into_iter().map(|entry| entry.path.as_slice()).collect()
}

fn changed(paths: &[&[u8]], cause: Option<&str>) -> StreamError {
    let names: Vec<_> = paths.iter().copied().take(MAX_NAMED_FILES).map(name).collect();
    let mut text = names.join(", ");
    if paths.len() > MAX_NAMED_FILES {
        text += &format!(" and {} more", paths.len() - MAX_NAMED_FILES);
    }
    text += " changed during the backup";
    if let Some(cause) = cause {
        text += &format!(", and {cause}");
    }
    StreamError::Inexact(text)
}

/// Escapes control characters, because the job chooses the names.
fn name(path: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(if path.is_empty() { b"." } else { path }))
}

fn reason(err: StreamError) -> String {
    match err {
        StreamError::Inexact(reason) => reason,
        other => with_causes(&other),
    }
}
