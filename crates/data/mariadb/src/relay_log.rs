//! Finds the transactions that a standby has received but not applied.
//!
//! A log file is four magic bytes and a series of events. A transaction begins with a GTID event, and may continue in the
//! next file. The server syncs every event, so a crash can tear only the last one.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

pub(crate) const MAGIC_BYTES: u64 = 4;
pub(crate) const HEADER_BYTES: usize = 19;
pub(crate) const CHECKSUM_BYTES: usize = 4;

const QUERY_EVENT: u8 = 2;
const COMMIT_EVENT: u8 = 16;
const XA_PREPARE_EVENT: u8 = 38;
pub(crate) const GTID_EVENT: u8 = 162;
/// The flag of a transaction that is a single statement without a commit, such as a schema change.
const STANDALONE: u8 = 1;

/// Complete transactions, by their sequence numbers, and the place of the first.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Backlog {
    pub(crate) file: PathBuf,
    pub(crate) offset: u64,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

struct Transaction {
    file: PathBuf,
    offset: u64,
    sequence: u64,
    is_standalone: bool,
}

#[derive(Default)]
struct Scan {
    applied: u64,
    unfinished: Option<Transaction>,
    backlog: Option<Backlog>,
}

/// Returns the complete transactions after `applied`, if there are any.
pub(crate) fn find_backlog(dir: &Path, applied: u64) -> io::Result<Option<Backlog>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if let Some(number) = path.extension().and_then(|number| number.to_str()?.parse::<u64>().ok()) {
            files.push((number, path));
        }
    }
    files.sort();

    let mut scan = Scan { applied, ..Scan::default() };
    for (_, path) in files {
        scan.read_file(&path, BufReader::new(File::open(&path)?))?;
    }
    Ok(scan.backlog)
}

impl Scan {
    fn read_file(&mut self, path: &Path, mut file: impl Read + Seek) -> io::Result<()> {
        let end = file.seek(SeekFrom::End(0))?;
        let mut offset = file.seek(SeekFrom::Start(MAGIC_BYTES))?;
        while offset + HEADER_BYTES as u64 <= end {
            let mut header = [0; HEADER_BYTES];
            file.read_exact(&mut header)?;
            let kind = header[4];
            let length = u32::from_le_bytes([header[9], header[10], header[11], header[12]]) as usize;
            if length < HEADER_BYTES || offset + length as u64 > end {
                break;
            }

            let may_finish = self.unfinished.is_some() && matches!(kind, QUERY_EVENT | COMMIT_EVENT | XA_PREPARE_EVENT);
            if kind == GTID_EVENT || may_finish {
                let mut rest = vec![0; length - HEADER_BYTES];
                file.read_exact(&mut rest)?;
                let Some(body) = verified_body(&header, &rest) else { break };
                if may_finish { self.finish(kind, body) } else { self.begin(path, offset, body) }
            } else {
                file.seek_relative((length - HEADER_BYTES) as i64)?;
            }
            offset += length as u64;
        }
        Ok(())
    }

    /// The body is the sequence number, four bytes of the domain, and the flags.
    fn begin(&mut self, file: &Path, offset: u64, body: &[u8]) {
        let sequence = body.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let is_standalone = body.get(12).is_some_and(|flags| flags & STANDALONE != 0);
        self.unfinished =
            (sequence > self.applied).then(|| Transaction { file: file.to_owned(), offset, sequence, is_standalone });
    }

    fn finish(&mut self, kind: u8, body: &[u8]) {
        // The text of a query follows the name of its database, which ends with a zero byte.
        let is_end = kind != QUERY_EVENT || body.ends_with(b"\0COMMIT") || body.ends_with(b"\0ROLLBACK");
        if let Some(Transaction { file, offset, sequence, .. }) =
            self.unfinished.take_if(|open| is_end || open.is_standalone)
        {
            let backlog = self.backlog.get_or_insert(Backlog { file, offset, first: sequence, last: 0 });
            backlog.last = sequence;
        }
    }
}

fn verified_body<'a>(header: &[u8], rest: &'a [u8]) -> Option<&'a [u8]> {
    let (body, expected) = rest.split_last_chunk::<CHECKSUM_BYTES>()?;
    (checksum(header, body) == *expected).then_some(body)
}

pub(crate) fn checksum(header: &[u8], body: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut crc = flate2::Crc::new();
    crc.update(header);
    crc.update(body);
    crc.sum().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: u8, body: &[u8]) -> Vec<u8> {
        let mut header = [0; HEADER_BYTES];
        header[4] = kind;
        header[9] = (HEADER_BYTES + body.len() + CHECKSUM_BYTES) as u8;
        [&header, body, &checksum(&header, body)].concat()
    }

    fn gtid(sequence: u8, flags: u8) -> Vec<u8> {
        event(GTID_EVENT, &[sequence, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, flags])
    }

    fn backlog(applied: u64, files: &[&[u8]]) -> Option<(u64, u64)> {
        let mut scan = Scan { applied, ..Scan::default() };
        for events in files {
            scan.read_file(Path::new("relay"), io::Cursor::new([b"\xfebin", *events].concat())).unwrap();
        }
        scan.backlog.map(|backlog| (backlog.first, backlog.last))
    }

    #[test]
    fn only_complete_transactions_count_wherever_the_log_is_torn() {
        let first = [gtid(1, STANDALONE), event(QUERY_EVENT, b"\0DROP TABLE t"), gtid(2, 0)].concat();
        let second = [event(QUERY_EVENT, b"\0SAVEPOINT a"), event(COMMIT_EVENT, &[7; 8])].concat();
        assert_eq!(backlog(0, &[&first, &second]), Some((1, 2)));
        assert_eq!(backlog(1, &[&first, &second]), Some((2, 2)));
        assert_eq!(backlog(2, &[&first, &second]), None);

        for length in 0..second.len() {
            let mut torn = second[..length].to_vec();
            assert_eq!(backlog(0, &[&first, &torn]), Some((1, 1)), "cut at {length}");
            torn.resize(4096, 0);
            assert_eq!(backlog(0, &[&first, &torn]), Some((1, 1)), "zeros from {length}");
        }
    }
}
