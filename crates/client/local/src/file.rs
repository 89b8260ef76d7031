//! The configuration file on disk.

use std::io;
use std::path::{Path, PathBuf};

use flynn_durable::AtomicFile;

use crate::Config;

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} cannot be understood: {}", path.display(), source.to_string().trim_end())]
    Parse { path: PathBuf, source: toml::de::Error },
    #[error("write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
}

impl Config {
    /// Reads the file; one that is not there has no clusters.
    ///
    /// # Errors
    /// When it cannot be read, or is no TOML.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let text = match std::fs::read_to_string(path) {
            Ok(text) => text,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(source) => return Err(FileError::Read { path: path.to_owned(), source }),
        };
        Self::parse(&text).map_err(|source| FileError::Parse { path: path.to_owned(), source })
    }

    /// Puts a new file in the place of the old one, for nobody else to read.
    ///
    /// # Errors
    /// When it cannot be written; then the old one is as it was.
    pub fn write(&self, path: &Path) -> Result<(), FileError> {
        // A link, as people have it who keep such files elsewhere, stays one.
        let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let folder = target.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let replaced = std::fs::create_dir_all(folder)
            .and_then(|()| AtomicFile::new(&target).private().concurrent().write(self.text()));
        replaced.map_err(|source| FileError::Write { path: path.to_owned(), source })
    }
}
