//! Layers as they come in.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek as _, Write};
use std::path::Path;

use flynn_oci::Digest;
use sha2::{Digest as _, Sha256};

use crate::{LayerError, decompressed};

const BUFFER: usize = 256 << 10;
/// Longest layer, uncompressed: what takes more is no layer but an attempt on the disk.
const LONGEST: u64 = 64 << 30;

/// An uncompressed layer, in a file without a name.
#[derive(Debug)]
pub struct Tar {
    pub(crate) file: File,
    /// Of its bytes: what images know it by.
    pub id: Digest,
    pub length: u64,
}

impl Tar {
    /// Reads a tar to its end, which may be compressed, and keeps it in `folder`. Blocks.
    ///
    /// # Errors
    /// It breaks off, is too long, or there is no space.
    pub fn receive(input: impl Read, folder: &Path) -> Result<Self, LayerError> {
        Self::keep(decompressed(input).map_err(LayerError::Read)?, folder)
    }

    fn keep(mut input: impl Read, folder: &Path) -> Result<Self, LayerError> {
        let mut file = tempfile::tempfile_in(folder).map_err(LayerError::Disk)?;
        let (mut hash, mut length, mut buffer) = (Sha256::new(), 0, vec![0; BUFFER]);
        loop {
            let bytes = match input.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => &buffer[..count],
                Err(err) if err.kind() == io::ErrorKind::Interrupted => continue,
                Err(err) => return Err(LayerError::Read(err)),
            };
            length += bytes.len() as u64;
            if length > LONGEST {
                return Err(LayerError::TooLong(LONGEST));
            }
            hash.update(bytes);
            file.write_all(bytes).map_err(LayerError::Disk)?;
        }
        Ok(Self { file, id: Digest::from(<[u8; 32]>::from(hash.finalize())), length })
    }

    /// The tar from its beginning.
    pub(crate) fn read(&mut self) -> Result<tar::Archive<BufReader<&File>>, LayerError> {
        self.file.rewind().map_err(LayerError::Disk)?;
        Ok(tar::Archive::new(BufReader::with_capacity(BUFFER, &self.file)))
    }
}

/// A writer for the many small parts of a tar.
pub(crate) fn buffered<W: Write>(out: W) -> BufWriter<W> {
    BufWriter::with_capacity(BUFFER, out)
}
