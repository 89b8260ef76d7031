//! Spools an incoming layer to a temporary file.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek as _, Write};
use std::path::Path;

use flynn_oci::Digest;
use sha2::{Digest as _, Sha256};

use crate::{LayerError, decompressed};

const BUFFER_SIZE: usize = 256 << 10;
/// The default limit of an uncompressed layer, which protects the disk from decompression bombs.
pub const MAX_LAYER_SIZE: u64 = 64 << 30;

/// An uncompressed layer, in a file without a name.
#[derive(Debug)]
pub struct Tar {
    pub(crate) file: File,
    /// The digest of the uncompressed bytes, by which images refer to the layer.
    pub id: Digest,
    pub length: u64,
}

impl Tar {
    /// Decompresses a tar, if needed, into a temporary file in `dir`. Blocks.
    ///
    /// # Errors
    /// Fails if the input is truncated or too large, or if the disk is full.
    pub fn receive(input: impl Read, dir: &Path) -> Result<Self, LayerError> {
        Self::receive_at_most(input, dir, MAX_LAYER_SIZE)
    }

    /// Like [`Self::receive`], with another limit.
    pub fn receive_at_most(input: impl Read, dir: &Path, max_bytes: u64) -> Result<Self, LayerError> {
        let mut input = decompressed(input).map_err(LayerError::Read)?;
        let mut file = tempfile::tempfile_in(dir).map_err(LayerError::Disk)?;
        let mut hash = Sha256::new();
        let mut length = 0;
        let mut buffer = vec![0; BUFFER_SIZE];
        loop {
            let bytes = match input.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => &buffer[..count],
                Err(err) if err.kind() == io::ErrorKind::Interrupted => continue,
                Err(err) => return Err(LayerError::Read(err)),
            };
            length += bytes.len() as u64;
            if length > max_bytes {
                return Err(LayerError::TooLong(max_bytes));
            }
            hash.update(bytes);
            file.write_all(bytes).map_err(LayerError::Disk)?;
        }
        Ok(Self { file, id: Digest::from(<[u8; 32]>::from(hash.finalize())), length })
    }

    /// Rewinds and reads the tar.
    pub(crate) fn read(&mut self) -> Result<tar::Archive<BufReader<&File>>, LayerError> {
        self.file.rewind().map_err(LayerError::Disk)?;
        Ok(tar::Archive::new(BufReader::with_capacity(BUFFER_SIZE, &self.file)))
    }
}

/// Buffers the many small writes of a tar.
pub(crate) fn buffered<W: Write>(out: W) -> BufWriter<W> {
    BufWriter::with_capacity(BUFFER_SIZE, out)
}
