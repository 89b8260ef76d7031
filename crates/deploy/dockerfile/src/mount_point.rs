//! Makes room for a mount in the image's files, and puts them back afterwards.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::IgnoreRules;
use crate::copy::{self, Attributes};

/// The directories that exist only for a mount, the deepest first. They would belong to root, so they must not stay.
#[derive(Debug, Default)]
pub(crate) struct NewDirs(Vec<PathBuf>);

impl NewDirs {
    /// Creates a directory and its parents.
    pub(crate) fn create(dir: &Path) -> io::Result<Self> {
        copy::create_dirs(dir, None).map(Self)
    }

    /// Stops at the first directory in which the command has left files.
    pub(crate) fn remove(self) {
        self.0.iter().map(fs::remove_dir).take_while(io::Result::is_ok).for_each(drop);
    }
}

/// A file or directory of the image that a mount covers.
#[derive(Debug)]
pub(crate) struct Covered {
    path: PathBuf,
    saved: PathBuf,
}

impl Covered {
    /// Moves `path` to `saved`.
    pub(crate) fn put_aside(path: PathBuf, saved: PathBuf) -> io::Result<Self> {
        move_all(&path, &saved)?;
        Ok(Self { path, saved })
    }

    pub(crate) fn put_back(self) -> io::Result<()> {
        remove_all(&self.path)?;
        move_all(&self.saved, &self.path)
    }
}

/// The two paths are on different file systems, so a rename would fail.
fn move_all(from: &Path, to: &Path) -> io::Result<()> {
    copy::copy(from, to, Attributes::UNCHANGED, &IgnoreRules::default())?;
    remove_all(from)
}

/// Removes a file or a whole directory, unless the command has done so.
pub(crate) fn remove_all(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(err) => Err(err),
    }
}
