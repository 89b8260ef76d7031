//! Writes the entries of a tree as a tar file.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write};

use tar::{EntryType, Header};

use super::{BLOCK_BYTES, XATTR_PREFIX, format_time, padding};
use crate::stream::codec::{Entry, Kind};

/// The limits of a header's fields. Larger values go into the extended header before it.
const MAX_NAME_LEN: usize = 100;
const MAX_ID: u64 = 0o7_777_777;
const MAX_NUMBER: u64 = 0o77_777_777_777;

/// The content of an extended header.
#[derive(Default)]
struct Records(Vec<u8>);

impl Records {
    /// A record is `LENGTH KEY=VALUE\n`, where the length includes its own digits.
    fn add(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let rest = [b" ", key.as_ref(), b"=", value.as_ref(), b"\n"].concat();
        let mut length = rest.len();
        while length != rest.len() + length.to_string().len() {
            length += 1;
        }
        self.0.extend(length.to_string().bytes().chain(rest));
    }

    /// Returns the value for the header's own field.
    fn fit_number(&mut self, key: &str, value: u64, max: u64) -> u64 {
        if value > max {
            self.add(key, value.to_string());
        }
        value.min(max)
    }

    fn fit_name(&mut self, key: &str, name: &[u8], field: &mut [u8; MAX_NAME_LEN]) {
        if name.len() > MAX_NAME_LEN {
            self.add(key, name);
        }
        let length = name.len().min(MAX_NAME_LEN);
        field[..length].copy_from_slice(&name[..length]);
    }
}

pub(in crate::stream) struct TarWriter<W> {
    out: W,
    /// The bytes up to the next header.
    remaining_bytes: u64,
    /// Their other names must be left out too.
    sockets: BTreeSet<Vec<u8>>,
}

impl<W: Write> TarWriter<W> {
    pub(in crate::stream) fn new(out: W) -> Self {
        Self { out, remaining_bytes: 0, sockets: BTreeSet::new() }
    }

    /// Begins an entry. The data of a file's `ranges` must follow in their order.
    pub(in crate::stream) fn entry(&mut self, entry: &Entry, ranges: &[(u64, u64)]) -> io::Result<()> {
        self.end_entry()?;
        let (mut header, mut records) = (Header::new_ustar(), Records::default());
        let mut name = [b"./", &entry.path[..]].concat();
        let data_bytes: u64 = ranges.iter().map(|(start, end)| end - start).sum();
        let mut map = Vec::new();

        let entry_type = match &entry.kind {
            Kind::Dir => {
                name.extend((!entry.path.is_empty()).then_some(b'/'));
                EntryType::Directory
            }
            Kind::File { size_bytes, .. } if data_bytes < *size_bytes => {
                records.add("GNU.sparse.major", "1");
                records.add("GNU.sparse.minor", "0");
                records.add("GNU.sparse.name", &name);
                records.add("GNU.sparse.realsize", size_bytes.to_string());
                // A program that knows no holes must not pass the map and the data off as the file.
                name = b"./GNUSparseFile.0".to_vec();
                map = sparse_map(ranges, *size_bytes);
                EntryType::Regular
            }
            Kind::File { .. } => EntryType::Regular,
            Kind::Symlink { target } => {
                records.fit_name("linkpath", target, &mut header.as_old_mut().linkname);
                EntryType::Symlink
            }
            Kind::HardLink { to } if self.sockets.contains(to) => return Ok(()),
            Kind::HardLink { to } => {
                records.fit_name("linkpath", &[b"./", &to[..]].concat(), &mut header.as_old_mut().linkname);
                EntryType::Link
            }
            Kind::Device { character, major, minor } => {
                header.set_device_major(*major)?;
                header.set_device_minor(*minor)?;
                if *character { EntryType::Char } else { EntryType::Block }
            }
            Kind::Fifo => EntryType::Fifo,
            Kind::Socket => {
                self.sockets.insert(entry.path.clone());
                return Ok(());
            }
        };

        header.set_entry_type(entry_type);
        header.set_size(records.fit_number("size", map.len() as u64 + data_bytes, MAX_NUMBER));
        records.fit_name("path", &name, &mut header.as_old_mut().name);
        set_attributes(entry, &mut header, &mut records);
        header.set_cksum();

        self.extended_header(&records)?;
        self.out.write_all(header.as_bytes())?;
        self.out.write_all(&map)?;
        self.remaining_bytes = data_bytes + padding(data_bytes);
        Ok(())
    }

    pub(in crate::stream) fn data(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.remaining_bytes -= bytes.len() as u64;
        self.out.write_all(bytes)
    }

    pub(in crate::stream) fn finish(mut self) -> io::Result<()> {
        self.end_entry()?;
        self.zeros(2 * BLOCK_BYTES as u64)?;
        self.out.flush()
    }

    fn extended_header(&mut self, records: &Records) -> io::Result<()> {
        let mut header = Header::new_ustar();
        header.set_path("PaxHeader")?;
        header.set_entry_type(EntryType::XHeader);
        header.set_mode(0o600);
        header.set_size(records.0.len() as u64);
        header.set_cksum();

        self.out.write_all(header.as_bytes())?;
        self.out.write_all(&records.0)?;
        self.zeros(padding(records.0.len() as u64))
    }

    /// Fills the last block, and the rest of a file that was truncated while it was being read.
    fn end_entry(&mut self) -> io::Result<()> {
        let remaining_bytes = std::mem::take(&mut self.remaining_bytes);
        self.zeros(remaining_bytes)
    }

    fn zeros(&mut self, count: u64) -> io::Result<()> {
        io::copy(&mut io::repeat(0).take(count), &mut self.out).map(drop)
    }
}

fn set_attributes(entry: &Entry, header: &mut Header, records: &mut Records) {
    header.set_mode(entry.mode);
    header.set_uid(records.fit_number("uid", entry.uid.into(), MAX_ID));
    header.set_gid(records.fit_number("gid", entry.gid.into(), MAX_ID));
    header.set_mtime(u64::try_from(entry.secs).unwrap_or(0).min(MAX_NUMBER));
    records.add("mtime", format_time(entry.secs, entry.nanos));

    for (name, value) in &entry.xattrs {
        let mut key = XATTR_PREFIX.to_vec();
        for byte in name {
            match byte {
                b'=' => key.extend(b"%3D"),
                b'%' => key.extend(b"%25"),
                _ => key.push(*byte),
            }
        }
        records.add(key, value);
    }
}

/// Returns the lines before the data of a file with holes: the number of ranges, and then each offset and length.
fn sparse_map(ranges: &[(u64, u64)], size_bytes: u64) -> Vec<u8> {
    // GNU tar gives a file its size only if the last range reaches the end.
    let mut map = format!("{}\n", ranges.len() + 1).into_bytes();
    for (start, end) in ranges.iter().chain(&[(size_bytes, size_bytes)]) {
        map.extend(format!("{start}\n{}\n", end - start).bytes());
    }
    map.resize(map.len().next_multiple_of(BLOCK_BYTES), 0);
    map
}
