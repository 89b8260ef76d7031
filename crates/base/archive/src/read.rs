//! Reading archives.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::ops::Range;
use std::sync::Arc;

use digest_io::IoWrapper;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};

use crate::{ArchiveError, MemberChecksum};

/// Members are padded to whole blocks, and two empty ones end an archive (POSIX pax, "ustar Interchange Format").
const BLOCK: u64 = 512;
const END: u64 = 2 * BLOCK;

/// An archive in a file. Members are looked up by file name, regardless of directory and order.
#[derive(Clone, Debug)]
pub struct Archive {
    file: Arc<File>,
    length: u64,
    members: BTreeMap<String, VecDeque<Range<u64>>>,
}

impl Archive {
    /// Indexes a file. An empty file has no members.
    ///
    /// # Errors
    /// Fails if the file is not a tar file or is truncated.
    pub fn open(file: File) -> Result<Self, ArchiveError> {
        let length = file.metadata().map_err(ArchiveError::Read)?.len();
        if crate::encrypted::is_encrypted(&file).map_err(ArchiveError::Read)? {
            return Err(ArchiveError::Encrypted);
        }
        (&file).rewind().map_err(ArchiveError::Read)?;
        let mut members = BTreeMap::<_, VecDeque<_>>::new();
        let mut end = 0;
        let mut tar = tar::Archive::new(&file);
        for entry in tar.entries_with_seek().map_err(ArchiveError::Read)? {
            let entry = entry.map_err(ArchiveError::Read)?;
            let path = entry.path().map_err(ArchiveError::Read)?;
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
            let start = entry.raw_file_position();
            end = start.saturating_add(entry.size());
            if end > length {
                return Err(ArchiveError::Incomplete(format!("within {name}")));
            }
            if let Some((whole, _)) = name.split_once(crate::parts::PART) {
                members.entry(whole.to_owned()).or_default().push_back(start..end);
            } else if entry.header().entry_type().is_file() {
                members.insert(name, std::iter::once(start..end).collect());
            }
        }
        if end > 0 && length < end.next_multiple_of(BLOCK) + END {
            return Err(ArchiveError::Incomplete("between its members".into()));
        }
        Ok(Self { file: Arc::new(file), length, members })
    }

    /// Copies a streamed archive into a temporary file and opens that.
    ///
    /// # Errors
    /// Fails if [`Archive::open`] fails or the disk is full.
    pub fn receive(mut input: impl Read) -> Result<Self, ArchiveError> {
        let mut file = tempfile::tempfile().map_err(ArchiveError::Read)?;
        io::copy(&mut input, &mut file).map_err(ArchiveError::Read)?;
        Self::open(file)
    }

    /// The contents of a member.
    pub fn member(&self, name: &str) -> Option<Member> {
        let rest = self.members.get(name)?.clone();
        Some(Member { file: Arc::clone(&self.file), rest })
    }

    /// Returns the tar file itself.
    pub fn whole(&self) -> Member {
        Member { file: Arc::clone(&self.file), rest: std::iter::once(0..self.length).collect() }
    }

    /// Parses a JSON member. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the member cannot be read or deserialized.
    pub fn json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, ArchiveError> {
        let Some(mut member) = self.member(name) else { return Ok(None) };
        let mut text = Vec::new();
        member.read_to_end(&mut text).map_err(ArchiveError::Read)?;
        serde_json::from_slice(&text).map(Some).map_err(|source| ArchiveError::Json { name: name.to_owned(), source })
    }

    /// Verifies the members against the checksums from the writer.
    ///
    /// # Errors
    /// Fails if a member is missing or differs.
    pub fn check(&self, written: &[MemberChecksum]) -> Result<(), ArchiveError> {
        for MemberChecksum { name, sha256 } in written {
            let changed = || ArchiveError::Changed(name.clone());
            let mut hash = IoWrapper(Sha256::new());
            io::copy(&mut self.member(name).ok_or_else(changed)?, &mut hash).map_err(ArchiveError::Read)?;
            if hash.0.finalize()[..] != sha256[..] {
                return Err(changed());
            }
        }
        Ok(())
    }
}

/// The contents of a member. Several can be read at once.
#[derive(Clone, Debug)]
pub struct Member {
    file: Arc<File>,
    /// One range for each part.
    rest: VecDeque<Range<u64>>,
}

impl Member {
    /// Bytes that are still to be read.
    pub fn length(&self) -> u64 {
        self.rest.iter().map(|part| part.end - part.start).sum()
    }
}

impl Read for Member {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.front().is_some_and(Range::is_empty) {
            self.rest.pop_front();
        }
        let Some(part) = self.rest.front_mut() else { return Ok(0) };

        let limit = buffer.len().min(usize::try_from(part.end - part.start).unwrap_or(usize::MAX));
        let buffer = &mut buffer[..limit];
        #[cfg(unix)]
        let length = std::os::unix::fs::FileExt::read_at(&*self.file, buffer, part.start)?;
        #[cfg(windows)]
        let length = std::os::windows::fs::FileExt::seek_read(&*self.file, buffer, part.start)?;
        part.start += length as u64;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use serde_json::{Value, json};

    use super::*;
    use crate::Writer;

    fn archive() -> (Vec<u8>, Vec<MemberChecksum>) {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes, &"a-long-name-".repeat(10)).unwrap();
        writer.json("app.json", &json!({"name": "shop"})).unwrap();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[7; 1000]).unwrap();
        writer.file("x.layer", &file).unwrap();
        let written = writer.finish().unwrap();
        (bytes, written)
    }

    #[test]
    fn an_archive_round_trips() {
        let (bytes, written) = archive();
        let archive = Archive::receive(bytes.as_slice()).unwrap();
        assert_eq!(archive.json::<Value>("app.json").unwrap(), Some(json!({"name": "shop"})));
        assert_eq!(archive.json::<Value>("routes.json").unwrap(), None);
        let mut layer = Vec::new();
        archive.member("x.layer").unwrap().read_to_end(&mut layer).unwrap();
        assert_eq!(layer, [7; 1000]);
        archive.check(&written).unwrap();
        let at = bytes.iter().position(|byte| *byte == 7).unwrap();
        let mut changed = bytes.clone();
        changed[at] = 8;
        let wrong = Archive::receive(changed.as_slice()).unwrap().check(&written).unwrap_err();
        assert_eq!(wrong.to_string(), "x.layer is not in the archive as it was written");
    }

    #[test]
    fn a_truncated_archive_is_rejected() {
        let (bytes, _) = archive();
        for length in (1..bytes.len()).step_by(100) {
            assert!(Archive::receive(&bytes[..length]).is_err(), "{length} of {} bytes", bytes.len());
        }
        assert!(Archive::receive(&b""[..]).unwrap().members.is_empty());
    }

    #[test]
    fn other_tools_read_it() {
        let (bytes, _) = archive();
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&bytes).unwrap();
        let listed = std::process::Command::new("tar").arg("tvf").arg(file.path()).output().unwrap();
        let lines = String::from_utf8(listed.stdout).unwrap();
        let lines: Vec<_> = lines.lines().collect();
        assert!(listed.status.success() && lines.len() == 2 && lines[0].starts_with("-rw-r--r-- "), "{lines:?}");
        assert!(lines[0].ends_with("/app.json") && lines[1].ends_with("/x.layer"), "{lines:?}");
    }
}
