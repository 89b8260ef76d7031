//! Finds transactions in the files of the binary log by their sequence numbers, which all peers agree on.
//!
//! A file begins with a description of its format, and with a list of the last transactions before it. No transaction spans two
//! files. After a crash, a file may end with a part of a transaction, whose number the next file uses again.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::relay_log::{CHECKSUM_BYTES, GTID_EVENT, HEADER_BYTES, MAGIC_BYTES, checksum};

const STOP_EVENT: u8 = 3;
const ROTATE_EVENT: u8 = 4;
const FORMAT_EVENT: u8 = 15;
const CHECKPOINT_EVENT: u8 = 161;
const GTID_LIST_EVENT: u8 = 163;
/// These belong to one server's file, and carry that server's time. A standby writes them between transactions that are older.
const FILE_EVENTS: [u8; 5] = [STOP_EVENT, ROTATE_EVENT, FORMAT_EVENT, CHECKPOINT_EVENT, GTID_LIST_EVENT];

const FLAGS_OFFSET: usize = 17;
/// The flag of a file that is still open.
const IN_USE: u8 = 1;
/// An entry of the list is a domain, a server id and a sequence number.
const LIST_ENTRY_BYTES: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct LogFile {
    pub(crate) path: PathBuf,
    /// The file has the transactions after this one.
    pub(crate) start: u64,
    pub(crate) bytes: u64,
    /// The time since the last write.
    pub(crate) age: Duration,
}

/// The parts of one file that make a valid file of their own, with only some of the transactions.
#[derive(Debug)]
pub(crate) struct Excerpt {
    pub(crate) head: Vec<u8>,
    pub(crate) ranges: Vec<Range<u64>>,
}

struct Event {
    kind: u8,
    range: Range<u64>,
    header: [u8; HEADER_BYTES],
    /// With the checksum. Empty for the kinds that nothing here looks into.
    body: Vec<u8>,
}

struct Events<R> {
    file: R,
    offset: u64,
    end: u64,
}

impl<R: Read + Seek> Events<R> {
    fn new(mut file: R) -> io::Result<Self> {
        let end = file.seek(SeekFrom::End(0))?;
        let offset = file.seek(SeekFrom::Start(MAGIC_BYTES))?;
        Ok(Self { file, offset, end })
    }

    /// Returns `None` at the end of the file, and at an event that is not complete.
    fn read_next(&mut self) -> io::Result<Option<Event>> {
        if self.offset + HEADER_BYTES as u64 > self.end {
            return Ok(None);
        }
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact(&mut header)?;

        let length = u32::from_le_bytes([header[9], header[10], header[11], header[12]]) as usize;
        let range = self.offset..self.offset + length as u64;
        if length < HEADER_BYTES + CHECKSUM_BYTES || range.end > self.end {
            return Ok(None);
        }

        let (kind, mut body) = (header[4], Vec::new());
        if matches!(kind, FORMAT_EVENT | GTID_LIST_EVENT | GTID_EVENT) {
            body.resize(length - HEADER_BYTES, 0);
            self.file.read_exact(&mut body)?;
        } else {
            self.file.seek_relative((length - HEADER_BYTES) as i64)?;
        }
        self.offset = range.end;
        Ok(Some(Event { kind, range, header, body }))
    }
}

/// Returns the files, oldest first. Leaves out a file that the server is just creating or purging.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<LogFile>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if let Some(number) = path.extension().and_then(|number| number.to_str()?.parse::<u64>().ok()) {
            paths.push((number, path));
        }
    }
    paths.sort();

    let mut files = Vec::new();
    for (_, path) in paths {
        let file = match File::open(&path) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let metadata = file.metadata()?;
        let age = metadata.modified()?.elapsed().unwrap_or_default();
        if let Some(start) = read_start(BufReader::new(file))? {
            files.push(LogFile { path, start, bytes: metadata.len(), age });
        }
    }
    Ok(files)
}

fn read_start(file: impl Read + Seek) -> io::Result<Option<u64>> {
    let mut events = Events::new(file)?;
    events.read_next()?;
    let Some(list) = events.read_next()?.filter(|event| event.kind == GTID_LIST_EVENT) else { return Ok(None) };

    // The entries follow their count, and the checksum is too short to be taken for one.
    let entries = list.body[4..].as_chunks::<LIST_ENTRY_BYTES>().0;
    let sequences = entries.iter().filter_map(|entry| entry.last_chunk().copied().map(u64::from_le_bytes));
    Ok(Some(sequences.max().unwrap_or(0)))
}

/// Returns the index of the file that has the transaction after `position`, or `None` if that file is gone.
pub(crate) fn file_after(files: &[LogFile], position: u64) -> Option<usize> {
    files.iter().rposition(|file| file.start <= position)
}

/// Finds the transactions after `after`, up to and including `last`. Fails unless the file has the transaction `last`.
pub(crate) fn excerpt(file: impl Read + Seek, after: u64, last: u64) -> io::Result<Excerpt> {
    let mut events = Events::new(file)?;
    let format = events.read_next()?.filter(|event| event.kind == FORMAT_EVENT);
    let head = head_of(format.ok_or_else(|| io::Error::other("the file does not begin with its format"))?);

    let mut ranges: Vec<Range<u64>> = Vec::new();
    let mut sequence = 0;
    while let Some(event) = events.read_next()? {
        if event.kind == GTID_EVENT {
            let next = event.body.first_chunk().copied().map_or(u64::MAX, u64::from_le_bytes);
            if next > last {
                break;
            }
            sequence = next;
        }
        if sequence <= after || FILE_EVENTS.contains(&event.kind) {
            continue;
        }
        match ranges.last_mut() {
            Some(range) if range.end == event.range.start => range.end = event.range.end,
            _ => ranges.push(event.range),
        }
    }

    if sequence != last {
        return Err(io::Error::other(format!("the transaction {last} is missing")));
    }
    Ok(Excerpt { head, ranges })
}

/// Removes the time from the format, because a replay would stop there if the file is younger than its first transactions.
fn head_of(format: Event) -> Vec<u8> {
    let mut header = format.header;
    header[..4].copy_from_slice(&1_u32.to_le_bytes());
    header[FLAGS_OFFSET] &= !IN_USE;

    let body = &format.body[..format.body.len() - CHECKSUM_BYTES];
    [b"\xfebin".as_slice(), &header, body, &checksum(&header, body)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMIT_EVENT: u8 = 16;

    fn event(kind: u8, body: &[u8]) -> Vec<u8> {
        let mut header = [0; HEADER_BYTES];
        header[..5].copy_from_slice(&[9, 9, 9, 9, kind]);
        header[9] = (HEADER_BYTES + body.len() + CHECKSUM_BYTES) as u8;
        [&header, body, &checksum(&header, body)].concat()
    }

    fn transaction(sequence: u64) -> Vec<u8> {
        [event(GTID_EVENT, &sequence.to_le_bytes()), event(COMMIT_EVENT, &[7; 8])].concat()
    }

    /// Follows the transactions 4 and 2 of two servers. A crash has torn its transaction 8.
    fn file() -> Vec<u8> {
        let list = [[2, 0, 0, 0].as_slice(), &[0; 8], &4_u64.to_le_bytes(), &[0; 8], &2_u64.to_le_bytes()].concat();
        let head = [b"\xfebin".to_vec(), event(FORMAT_EVENT, &[1; 8]), event(GTID_LIST_EVENT, &list)].concat();
        let torn = transaction(8)[..40].to_vec();
        [head, transaction(5), transaction(6), event(CHECKPOINT_EVENT, b"name"), transaction(7), torn].concat()
    }

    #[test]
    fn a_file_starts_after_the_newest_transaction_of_any_server() {
        assert_eq!(read_start(io::Cursor::new(file())).unwrap(), Some(4));
        assert_eq!(read_start(io::Cursor::new(&file()[..50])).unwrap(), None);
    }

    #[test]
    fn an_excerpt_has_its_transactions_and_no_time_of_the_file() {
        let file = file();
        for (after, last) in [(4, 5), (4, 7), (5, 6), (5, 7), (6, 7)] {
            let Excerpt { head, ranges } = excerpt(io::Cursor::new(&file), after, last).unwrap();

            let bytes: Vec<_> = ranges.into_iter().flatten().map(|offset| file[offset as usize]).collect();
            assert_eq!(bytes, (after + 1..=last).flat_map(transaction).collect::<Vec<_>>(), "{after} to {last}");
            assert_eq!(head[4..8], [1, 0, 0, 0]);
        }
        assert!(excerpt(io::Cursor::new(&file), 4, 9).is_err());
    }
}
