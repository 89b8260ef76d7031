//! The files of an archive: members of a tar file, or those of a directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use tempfile::TempPath;

use crate::Error;
use crate::manifest::MAX_LENGTH;

/// Limits chains of links between members.
const MAX_LINKS: usize = 8;
const GZIP: [u8; 2] = [0x1f, 0x8b];

#[derive(Debug)]
pub(crate) enum Files {
    Tar { path: PathBuf, members: BTreeMap<String, Member>, _unpacked: Option<TempPath> },
    Directory(PathBuf),
}

#[derive(Debug)]
pub(crate) enum Member {
    File {
        offset: u64,
        length: u64,
    },
    /// A link to another member. Older engines store duplicate layers this way.
    Link(String),
}

/// Bytes within a file.
#[derive(Clone, Debug)]
pub(crate) struct FileRange {
    pub(crate) path: PathBuf,
    pub(crate) offset: u64,
    pub(crate) length: u64,
}

impl Files {
    /// A directory, or a tar file that may be compressed with gzip: then it is unpacked into a temporary file.
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        let io = |err| Error::Read { path: path.to_owned(), err };
        if path.is_dir() {
            return Ok(Self::Directory(path.to_owned()));
        }
        let mut file = File::open(path).map_err(io)?;
        let mut magic = Vec::new();
        (&file).take(GZIP.len() as u64).read_to_end(&mut magic).map_err(io)?;
        file.rewind().map_err(io)?;
        if magic != GZIP {
            return Ok(Self::Tar { path: path.to_owned(), members: members(&file).map_err(io)?, _unpacked: None });
        }
        let mut unpacked = tempfile::NamedTempFile::new().map_err(io)?;
        io::copy(&mut MultiGzDecoder::new(file), &mut unpacked).map_err(io)?;
        unpacked.rewind().map_err(io)?;
        let members = members(unpacked.as_file()).map_err(io)?;
        let unpacked = unpacked.into_temp_path();
        Ok(Self::Tar { path: unpacked.to_path_buf(), members, _unpacked: Some(unpacked) })
    }

    /// Returns the location of a file's contents.
    pub(crate) fn find(&self, name: &str) -> Option<FileRange> {
        let mut name = normalize("", name)?;
        match self {
            Self::Directory(directory) => {
                let path = directory.join(name);
                let length = path.metadata().ok().filter(std::fs::Metadata::is_file)?.len();
                Some(FileRange { path, offset: 0, length })
            }
            Self::Tar { path, members, .. } => {
                for _ in 0..MAX_LINKS {
                    match members.get(&name)? {
                        Member::File { offset, length } => {
                            return Some(FileRange { path: path.clone(), offset: *offset, length: *length });
                        }
                        Member::Link(target) => name.clone_from(target),
                    }
                }
                None
            }
        }
    }

    /// Reads a small file. Returns `None` if it does not exist.
    pub(crate) fn read(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        let Some(location) = self.find(name) else { return Ok(None) };
        if location.length > MAX_LENGTH as u64 {
            return Err(Error::InvalidImage(format!("{name} has {} bytes, which is too much", location.length)));
        }
        location.read().map(Some).map_err(|err| Error::Read { path: location.path, err })
    }
}

impl FileRange {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(self.offset))?;
        let mut bytes = Vec::new();
        file.take(self.length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

fn members(file: &File) -> io::Result<BTreeMap<String, Member>> {
    let length = file.metadata()?.len();
    let mut members = BTreeMap::new();
    for entry in tar::Archive::new(file).entries_with_seek()? {
        let entry = entry?;
        let name = entry.path()?.to_string_lossy().into_owned();
        let Some(name) = normalize("", &name) else { continue };
        let link = entry.link_name()?.map(|target| target.to_string_lossy().into_owned());
        let kind = entry.header().entry_type();
        let member = match link {
            Some(target) if kind.is_symlink() => {
                let directory = name.rsplit_once('/').map_or("", |(directory, _)| directory);
                normalize(directory, &target).map(Member::Link)
            }
            Some(target) if kind.is_hard_link() => normalize("", &target).map(Member::Link),
            _ if kind.is_file() => {
                let offset = entry.raw_file_position();
                if offset.saturating_add(entry.size()) > length {
                    return Err(io::Error::new(io::ErrorKind::UnexpectedEof, format!("it is truncated within {name}")));
                }
                Some(Member::File { offset, length: entry.size() })
            }
            _ => None,
        };
        members.extend(member.map(|member| (name, member)));
    }
    Ok(members)
}

/// Resolves and normalizes `path` relative to `directory`. Returns `None` if it escapes the archive.
fn normalize(directory: &str, path: &str) -> Option<String> {
    let mut parts: Vec<&str> = Vec::new();
    for part in directory.split('/').chain(path.split(['/', '\\'])) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_inside() {
        for (directory, path, name) in [
            ("", "./a//b", Some("a/b")),
            ("a", "../b/layer.tar", Some("b/layer.tar")),
            ("a", "../../b", None),
            ("", "..\\b", None),
            ("", "/etc/passwd", Some("etc/passwd")),
        ] {
            assert_eq!(normalize(directory, path).as_deref(), name, "{directory} {path}");
        }
    }
}
