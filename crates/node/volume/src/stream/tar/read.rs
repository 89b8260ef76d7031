//! Turns the tar file of a volume into a stream. The host that receives the stream confines its paths to the volume.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read, Write};

use tar::{EntryType, Header};

use super::{BLOCK_BYTES, XATTR_PREFIX, padding, parse_time};
use crate::stream::codec::{self, Encoder, Entry, Item, Kind, MAGIC};
use crate::stream::send::blocks;

/// Room for 256 extended attributes of the largest size.
const MAX_RECORDS_BYTES: u64 = 16 << 20;
/// The map of a file with this many holes takes 256 MB of memory.
const MAX_RANGES: u64 = 16 << 20;
const MAX_NUMBER_LINE_BYTES: u64 = 21;

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the volume's tar file is damaged: {problem}"))
}

/// The content of an extended header.
#[derive(Default)]
struct Records(BTreeMap<Vec<u8>, Vec<u8>>);

impl Records {
    /// Values may contain line breaks, so only the length says where a record ends.
    fn parse(mut bytes: &[u8]) -> Option<Self> {
        let mut records = BTreeMap::new();
        while !bytes.is_empty() {
            let space = bytes.iter().position(|byte| *byte == b' ')?;
            let length = str::from_utf8(&bytes[..space]).ok()?.parse().ok()?;
            let record = bytes.get(space + 1..length)?.strip_suffix(b"\n")?;

            let equals = record.iter().position(|byte| *byte == b'=')?;
            records.insert(record[..equals].to_vec(), record[equals + 1..].to_vec());
            bytes = &bytes[length..];
        }
        Some(Self(records))
    }

    fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.get(key.as_bytes()).map(Vec::as_slice)
    }

    fn number(&self, key: &str) -> io::Result<Option<u64>> {
        self.get(key).map(parse_number).transpose()
    }
}

fn parse_number(text: &[u8]) -> io::Result<u64> {
    let number = String::from_utf8_lossy(text).trim_end().parse::<i64>().ok();
    number.and_then(|number| number.try_into().ok()).ok_or_else(|| invalid("a number is invalid"))
}

/// Writes the stream with which a host fills a new volume. The input is a tar file, or such a stream already.
pub fn to_stream(input: &mut dyn BufRead, output: &mut dyn Write) -> io::Result<()> {
    let mut start = Vec::new();
    Read::take(&mut *input, MAGIC.len() as u64).read_to_end(&mut start)?;

    let mut input = start.as_slice().chain(input);
    if start == MAGIC {
        return io::copy(&mut input, output).map(drop);
    }
    convert(&mut input, output).map_err(|err| match err.kind() {
        io::ErrorKind::UnexpectedEof => invalid("it ends too early"),
        _ => err,
    })
}

fn convert(input: &mut impl BufRead, output: &mut dyn Write) -> io::Result<()> {
    let mut encoder = Encoder::new(output, &codec::Header::of_backup())?;
    let mut buffer = vec![0; codec::BLOCK_BYTES];

    while let Some((header, records)) = next_header(input)? {
        let stored_bytes = records.number("size")?.map_or_else(|| header.entry_size(), Ok)?;
        let sparse_bytes = records.number("GNU.sparse.realsize")?;
        encoder.item(&Item::Entry(entry(&header, &records, sparse_bytes.unwrap_or(stored_bytes))?))?;

        let mut data = input.by_ref().take(stored_bytes);
        let ranges = if sparse_bytes.is_some() { sparse_map(&mut data)? } else { vec![(0, stored_bytes)] };
        for (offset, len) in ranges.into_iter().flat_map(|(start, end)| blocks(start, end)) {
            data.read_exact(&mut buffer[..len])?;
            encoder.data(offset, &buffer[..len])?;
        }
        if data.limit() > 0 {
            return Err(invalid("a file has more data than its map"));
        }
        skip_padding(input, stored_bytes)?;
    }

    // The input reports a wrong checksum only at its very end.
    io::copy(input, &mut io::sink())?;
    encoder.finish()
}

/// Returns `None` at the mark of the end.
fn next_header(input: &mut impl Read) -> io::Result<Option<(Header, Records)>> {
    let mut records = Records::default();
    loop {
        let mut header = Header::new_old();
        input.read_exact(header.as_mut_bytes())?;
        if *header.as_bytes() == [0; BLOCK_BYTES] {
            return Ok(None);
        }

        let mut expected = header.clone();
        expected.set_cksum();
        if header.cksum().ok() != expected.cksum().ok() {
            return Err(invalid("a header has a wrong checksum"));
        }
        if header.entry_type() != EntryType::XHeader {
            return Ok(Some((header, records)));
        }

        let length = header.entry_size()?;
        if length > MAX_RECORDS_BYTES {
            return Err(invalid("a file has too many attributes"));
        }
        let mut bytes = vec![0; length as usize];
        input.read_exact(&mut bytes)?;
        skip_padding(input, length)?;
        records = Records::parse(&bytes).ok_or_else(|| invalid("an extended header is invalid"))?;
    }
}

fn skip_padding(input: &mut impl Read, after_bytes: u64) -> io::Result<()> {
    input.read_exact(&mut [0; BLOCK_BYTES][..padding(after_bytes) as usize])
}

fn entry(header: &Header, records: &Records, size_bytes: u64) -> io::Result<Entry> {
    let own_path = header.path_bytes();
    let path = records.get("GNU.sparse.name").or(records.get("path")).unwrap_or(&own_path);
    let own_target = header.link_name_bytes().unwrap_or_default();
    let target = records.get("linkpath").unwrap_or(&own_target);

    let kind = match header.entry_type() {
        EntryType::Directory => Kind::Dir,
        EntryType::Regular => Kind::File { size_bytes, patch: false },
        EntryType::Symlink => Kind::Symlink { target: target.to_vec() },
        EntryType::Link => Kind::HardLink { to: relative(target) },
        EntryType::Fifo => Kind::Fifo,
        kind @ (EntryType::Char | EntryType::Block) => Kind::Device {
            character: kind == EntryType::Char,
            major: header.device_major()?.unwrap_or_default(),
            minor: header.device_minor()?.unwrap_or_default(),
        },
        _ => return Err(invalid("a file is of an unknown kind")),
    };

    let (secs, nanos) = match records.get("mtime") {
        Some(text) => parse_time(&String::from_utf8_lossy(text)).ok_or_else(|| invalid("a time is invalid"))?,
        None => (header.mtime()?.cast_signed(), 0),
    };
    Ok(Entry {
        path: relative(path),
        kind,
        mode: header.mode()? & 0o7777,
        uid: owner(records.number("uid")?, header.uid())?,
        gid: owner(records.number("gid")?, header.gid())?,
        secs,
        nanos,
        xattrs: xattrs(records),
    })
}

fn owner(from_record: Option<u64>, from_header: io::Result<u64>) -> io::Result<u32> {
    from_record.map_or(from_header, Ok)?.try_into().map_err(|_| invalid("an owner is invalid"))
}

fn relative(path: &[u8]) -> Vec<u8> {
    let path = path.strip_prefix(b"./").unwrap_or(path);
    path.strip_suffix(b"/").unwrap_or(path).to_vec()
}

fn xattrs(records: &Records) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut xattrs = Vec::new();
    for (key, value) in &records.0 {
        let Some(mut encoded) = key.strip_prefix(XATTR_PREFIX) else { continue };

        let mut name = Vec::new();
        loop {
            let (byte, rest) = match encoded {
                [b'%', b'3', b'D', rest @ ..] => (b'=', rest),
                [b'%', b'2', b'5', rest @ ..] => (b'%', rest),
                [byte, rest @ ..] => (*byte, rest),
                [] => break,
            };
            name.push(byte);
            encoded = rest;
        }
        xattrs.push((name, value.clone()));
    }
    xattrs
}

/// Reads the lines before the data of a file with holes, and returns the start and the end of each range.
fn sparse_map(data: &mut io::Take<impl BufRead>) -> io::Result<Vec<(u64, u64)>> {
    let stored_bytes = data.limit();
    let count = read_number(data)?;
    if count > MAX_RANGES {
        return Err(invalid("a file has too many holes"));
    }

    let mut ranges = Vec::new();
    for _ in 0..count {
        let start = read_number(data)?;
        ranges.push((start, start + read_number(data)?));
    }

    let map_bytes = stored_bytes - data.limit();
    skip_padding(data, map_bytes)?;
    Ok(ranges)
}

fn read_number(data: &mut impl BufRead) -> io::Result<u64> {
    let mut line = Vec::new();
    data.take(MAX_NUMBER_LINE_BYTES).read_until(b'\n', &mut line)?;
    parse_number(&line)
}
