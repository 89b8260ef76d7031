//! The configuration file on disk.

use std::io;
use std::path::{Path, PathBuf};

use flynn_durable::AtomicFile;

use super::Config;

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} cannot be parsed: {}", path.display(), source.to_string().trim_end())]
    Parse { path: PathBuf, source: toml::de::Error },
    #[error("write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
}

impl Config {
    /// Reads the file. A missing file yields an empty configuration.
    ///
    /// # Errors
    /// Fails if the file is unreadable or not valid TOML.
    pub(crate) fn read(path: &Path) -> Result<Self, FileError> {
        let text = match crate::text_file::read(path) {
            Ok(text) => text,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(source) => return Err(FileError::Read { path: path.to_owned(), source }),
        };
        Self::parse(&text).map_err(|source| FileError::Parse { path: path.to_owned(), source })
    }

    /// Replaces the file atomically. Only its owner can read the new one.
    ///
    /// # Errors
    /// Fails if the file cannot be written. It is never left half written.
    pub(crate) fn write(&self, path: &Path) -> Result<(), FileError> {
        // Write through a symlink instead of replacing it: some users keep their dotfiles elsewhere.
        let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let directory = target.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let replaced = std::fs::create_dir_all(directory)
            .and_then(|()| AtomicFile::new(&target).private().concurrent().write(self.text()));
        replaced.map_err(|source| FileError::Write { path: path.to_owned(), source })
    }
}
