//! Writing archives.

use std::fs::File;
use std::io::{self, Read, Seek as _, Write};
use std::time::UNIX_EPOCH;

use serde::Serialize;
use sha2::{Digest as _, Sha256};
use tar::{Builder, Header};

/// The checksum of a written member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberChecksum {
    pub(crate) name: String,
    pub(crate) sha256: [u8; 32],
}

/// Writes an archive, member by member.
pub struct Writer<W: Write> {
    tar: Builder<W>,
    directory: String,
    /// Owner, mode and time of all members.
    template: Header,
    written: Vec<MemberChecksum>,
}

impl<W: Write> std::fmt::Debug for Writer<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer")
            .field("folder", &self.directory)
            .field("written", &self.written)
            .finish_non_exhaustive()
    }
}

impl<W: Write> Writer<W> {
    /// Starts an archive whose members are below `directory`.
    ///
    /// # Errors
    /// Fails if no temporary file can be made.
    pub fn new(out: W, directory: &str) -> io::Result<Self> {
        let mut template = Header::new_gnu();
        template.set_mode(0o644);
        // A new file's metadata provides the current user and time.
        let own = tempfile::tempfile()?.metadata()?;
        #[cfg(unix)]
        {
            let user = std::os::unix::fs::MetadataExt::uid(&own);
            template.set_uid(user.into());
            template.set_gid(user.into());
        }
        template.set_mtime(own.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
        Ok(Self { tar: Builder::new(out), directory: directory.to_owned(), template, written: Vec::new() })
    }

    /// Adds an object as indented JSON with a final newline.
    ///
    /// # Errors
    /// Fails if it cannot be written.
    pub fn json(&mut self, name: &str, object: &impl Serialize) -> io::Result<()> {
        let mut text = serde_json::to_vec_pretty(object)?;
        text.push(b'\n');
        self.stream(name, text.len() as u64, text.as_slice())
    }

    /// Adds the contents of a file, from its beginning.
    ///
    /// # Errors
    /// Fails if it cannot be read or written, or changes its length meanwhile.
    pub fn file(&mut self, name: &str, mut file: &File) -> io::Result<()> {
        file.rewind()?;
        self.stream(name, file.metadata()?.len(), file)
    }

    /// Adds a member of `length` bytes from a reader.
    ///
    /// # Errors
    /// Fails if it cannot be read or written, or ends too early.
    pub fn stream(&mut self, name: &str, length: u64, contents: impl Read) -> io::Result<()> {
        let mut header = self.template.clone();
        header.set_size(length);
        let mut contents = HashingReader { inner: contents.take(length), hash: Sha256::new(), length: 0 };
        self.tar.append_data(&mut header, format!("{}/{name}", self.directory), &mut contents)?;
        if contents.length != length {
            return Err(io::Error::other(format!("{name} became shorter while it was written")));
        }
        self.written.push(MemberChecksum { name: name.to_owned(), sha256: contents.hash.finalize().into() });
        Ok(())
    }

    /// Finishes the archive and returns the checksums of its members.
    ///
    /// # Errors
    /// Fails if the end cannot be written.
    pub fn finish(self) -> io::Result<Vec<MemberChecksum>> {
        self.tar.into_inner()?.flush()?;
        Ok(self.written)
    }
}

struct HashingReader<R> {
    inner: R,
    hash: Sha256,
    length: u64,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(buffer)?;
        self.hash.update(&buffer[..length]);
        self.length += length as u64;
        Ok(length)
    }
}
