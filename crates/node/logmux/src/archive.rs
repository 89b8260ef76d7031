//! The older files of an app's log, in `archive/APP/`. Searches and followers that fell behind read them.
//!
//! A file arrives as it is, and is then compressed in independent gzip members, which `zcat` reads too. An index beside it
//! has the place and the first time of each member.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use flynn_durable::AtomicFile;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::applog::{LogLocation, backups_of};
use crate::message::{MAX_FRAME_LEN, first_message};

pub(crate) const FOLDER: &str = "archive";
pub(crate) const COMPRESSED: &str = "gz";
pub(crate) const INDEX: &str = "index";
const BLOCK_BYTES: u64 = 256 << 10;

/// An entry of the index.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Block {
    offset: u64,
    len: usize,
    first_micros: i64,
}

/// Moves a rotated file into the archive. The lines of jobs without an app cannot be searched, so they are deleted.
pub(crate) fn add(location: &LogLocation, file: &Path) -> io::Result<()> {
    if location.app.is_empty() {
        return fs::remove_file(file);
    }
    let moved = fs::create_dir_all(location.archive())
        .and_then(|()| fs::rename(file, location.archive().join(file.file_name().unwrap_or_default())));
    // A full disk may have no room for the folder.
    moved.or_else(|_| fs::remove_file(file))
}

/// Returns the files of a folder, sorted by name and so by time.
pub(crate) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    files.sort();
    files
}

/// Returns the names of all of an app's files but the current one, for [`Blocks::rotated`].
pub(crate) fn rotated_names(location: &LogLocation) -> io::Result<BTreeSet<OsString>> {
    let files = [backups_of(&location.log_dir, &location.app)?, files_in(&location.archive())].concat();
    Ok(files.iter().filter_map(|path| Some(path.with_extension("log").file_name()?.to_owned())).collect())
}

/// Replaces a file by its compressed form. The original goes last, so a crash loses nothing.
pub(crate) fn compress(path: &Path, stop: &CancellationToken) -> io::Result<()> {
    let mut plain = BufReader::new(File::open(path)?);
    let modified = plain.get_ref().metadata()?.modified()?;
    let mut index = Vec::new();

    AtomicFile::new(&path.with_extension(COMPRESSED)).private().write_with(|file| {
        let mut offset = 0;
        while !stop.is_cancelled() {
            let mut lines = Vec::new();
            plain.by_ref().take(BLOCK_BYTES).read_to_end(&mut lines)?;
            plain.by_ref().take(BLOCK_BYTES).read_until(b'\n', &mut lines)?;
            if lines.is_empty() {
                // Files expire by the time of their last line.
                return file.set_modified(modified);
            }

            let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
            encoder.write_all(&lines)?;
            let member = encoder.finish()?;
            file.write_all(&member)?;
            index.push(Block {
                offset,
                len: member.len(),
                first_micros: first_message(&lines).map_or(0, |first| first.micros),
            });
            offset += member.len() as u64;
        }
        Err(io::ErrorKind::Interrupted.into())
    })?;

    AtomicFile::new(&path.with_extension(INDEX)).write(serde_json::to_vec(&index)?)?;
    fs::remove_file(path)
}

/// Reads a log file in blocks of whole lines.
pub(crate) enum Blocks {
    Plain { file: File, end: u64 },
    Compressed { file: File, index: Vec<Block> },
}

impl Blocks {
    pub(crate) fn plain(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self::Plain { end: file.metadata()?.len(), file })
    }

    /// Skips the blocks that begin after `until_micros`.
    fn compressed(path: &Path, until_micros: i64) -> io::Result<Self> {
        let mut index: Vec<Block> = serde_json::from_slice(&fs::read(path.with_extension(INDEX))?)?;
        index.retain(|block| block.first_micros <= until_micros);
        Ok(Self::Compressed { file: File::open(path.with_extension(COMPRESSED))?, index })
    }

    /// Opens a rotated file. Looks at the places in the order in which a file moves through them.
    pub(crate) fn rotated(location: &LogLocation, name: &OsStr, until_micros: i64) -> io::Result<Self> {
        let archived = location.archive().join(name);
        Self::plain(&location.log_dir.join(name))
            .or_else(|_| Self::plain(&archived))
            .or_else(|_| Self::compressed(&archived, until_micros))
    }

    pub(crate) fn count(&self) -> usize {
        match self {
            Self::Plain { end, .. } => end.div_ceil(BLOCK_BYTES) as usize,
            Self::Compressed { index, .. } => index.len(),
        }
    }

    /// Returns a block by its number, which must be below [`Self::count`].
    pub(crate) fn read(&self, number: usize) -> io::Result<Vec<u8>> {
        let (file, end) = match self {
            Self::Plain { file, end } => (file, *end),
            Self::Compressed { file, index } => return index[number].read(file),
        };

        let start = number as u64 * BLOCK_BYTES;
        let mut lines = vec![0; (end - start).min(BLOCK_BYTES + MAX_FRAME_LEN as u64) as usize];
        file.read_exact_at(&mut lines, start)?;

        // The line that lies on the border of two blocks belongs to the earlier one.
        lines.truncate(end_of_line(&lines, BLOCK_BYTES as usize));
        if number > 0 {
            lines.drain(..end_of_line(&lines, 0));
        }
        Ok(lines)
    }

    /// Returns the block before the one that was returned last.
    pub(crate) fn previous(&mut self) -> io::Result<Option<Vec<u8>>> {
        match self {
            Self::Plain { end: 0, .. } => Ok(None),
            Self::Plain { file, end } => {
                let start = end.saturating_sub(BLOCK_BYTES);
                let mut lines = vec![0; (*end - start) as usize];
                file.read_exact_at(&mut lines, start)?;

                // The first line began in the block before.
                let newline = lines[..lines.len() - 1].iter().position(|byte| *byte == b'\n').filter(|_| start > 0);
                lines.drain(..newline.map_or(0, |at| at + 1));
                *end -= lines.len() as u64;
                Ok(Some(lines))
            }
            Self::Compressed { file, index } => index.pop().map(|block| block.read(file)).transpose(),
        }
    }
}

impl Block {
    fn read(&self, file: &File) -> io::Result<Vec<u8>> {
        let (mut member, mut lines) = (vec![0; self.len], Vec::new());
        file.read_exact_at(&mut member, self.offset)?;
        GzDecoder::new(&member[..]).read_to_end(&mut lines)?;
        Ok(lines)
    }
}

fn end_of_line(lines: &[u8], offset: usize) -> usize {
    lines.iter().skip(offset).position(|byte| *byte == b'\n').map_or(lines.len(), |at| offset + at + 1)
}
