//! The destination of dumps and archives: stdout, or a file that appears only when it is complete.

use std::fs::File;
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use flynn_durable::{AtomicFile, PendingFile};

use crate::failure::Failure;
use crate::interrupt;
use crate::progress::ProgressIo;

/// Only the owner can read a file, because it holds secrets.
#[derive(Debug)]
pub(crate) enum Target {
    Stdout,
    /// A device or pipe, which must not be replaced by a file.
    Device(File, String),
    File {
        partial: PendingFile,
        path: PathBuf,
    },
}

impl Target {
    /// Opens the path, or stdout if there is no path.
    pub(crate) fn open(path: Option<&str>) -> Result<Self, Failure> {
        let Some(path) = path else {
            interrupt::exit_on_interrupt(|| {});
            return Ok(Self::Stdout);
        };
        Self::at(path).map_err(|err| Failure::new(format!("{path}: {err}")))
    }

    fn at(name: &str) -> io::Result<Self> {
        // Write through a symlink instead of replacing it.
        let path = std::fs::canonicalize(name).unwrap_or_else(|_| PathBuf::from(name));
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            return Ok(Self::Device(File::options().write(true).open(&path)?, name.to_owned()));
        }
        path.file_name().ok_or(io::ErrorKind::InvalidFilename)?;
        let partial = AtomicFile::new(&path).private().visible().start()?;
        // A partial file may hold passwords, so Ctrl-C must not leave it behind.
        let temporary_path = partial.temporary_path().to_owned();
        interrupt::exit_on_interrupt(move || drop(std::fs::remove_file(temporary_path)));
        Ok(Self::File { partial, path })
    }

    /// Returns a writer that shows progress unless `quiet` is set.
    pub(crate) fn writer(&self, quiet: bool) -> Result<Box<dyn Write + Send>, Failure> {
        Ok(match self {
            // Progress would garble data that goes to the same terminal.
            Self::Stdout => Box::new(ProgressIo::new(io::stdout(), quiet || io::stdout().is_terminal())),
            Self::Device(file, _) => Box::new(ProgressIo::new(file.try_clone()?, quiet)),
            Self::File { partial, .. } => Box::new(ProgressIo::new(partial.as_file().try_clone()?, quiet)),
        })
    }

    /// Returns a temporary file. It is next to the destination if possible, because that file system must have room.
    pub(crate) fn temporary_file(&self) -> Result<File, Failure> {
        let file = match self {
            Self::File { path, .. } => tempfile::tempfile_in(directory(path)),
            Self::Stdout | Self::Device(..) => tempfile::tempfile(),
        };
        file.map_err(|err| Failure::new(format!("make a temporary file: {err}")))
    }

    /// Reopens the partial file for verification.
    pub(crate) fn written(&self) -> Result<Option<File>, Failure> {
        match self {
            Self::File { partial, .. } => Ok(Some(File::open(partial.temporary_path())?)),
            Self::Stdout | Self::Device(..) => Ok(None),
        }
    }

    /// Moves the complete file to its destination. Fails if the user has interrupted.
    pub(crate) fn commit(self) -> Result<(), Failure> {
        if let Some(status) = interrupt::status() {
            return Err(Failure::Exit(status));
        }
        let (result, name) = match self {
            Self::Stdout => return Ok(()),
            Self::Device(mut file, name) => (file.flush(), name),
            Self::File { partial, path } => (partial.commit(), path.display().to_string()),
        };
        result.map_err(|err| Failure::new(format!("{name}: {err}")))
    }

    /// Like [`Self::commit`], but a file gets a suffix, and leaves the destination as it is. Returns where the data is.
    pub(crate) fn commit_beside(self, suffix: &str) -> Result<String, Failure> {
        let (partial, mut path) = match self {
            Self::Stdout => return Ok("standard output".to_owned()),
            Self::Device(_, name) => return Ok(name),
            Self::File { partial, path } => (partial, path),
        };

        path.as_mut_os_string().push(suffix);
        let moved = partial.as_file().sync_all().and_then(|()| std::fs::rename(partial.temporary_path(), &path));
        moved.map_err(|err| Failure::new(format!("{}: {err}", path.display())))?;
        Ok(path.display().to_string())
    }
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_appears_when_it_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("shop.tar");
        let count = || std::fs::read_dir(directory.path()).unwrap().count();
        let target = Target::open(path.to_str()).unwrap();
        target.writer(true).unwrap().write_all(b"half").unwrap();
        assert!(!path.exists() && count() == 1);
        drop(target);
        assert_eq!(count(), 0, "nothing stays of what failed");
        let target = Target::open(path.to_str()).unwrap();
        target.writer(true).unwrap().write_all(b"whole").unwrap();
        target.commit().unwrap();
        assert_eq!((std::fs::read(&path).unwrap(), count()), (b"whole".to_vec(), 1));
    }

    #[cfg(unix)]
    #[test]
    fn a_device_stays_one() {
        let target = Target::open(Some("/dev/null")).unwrap();
        assert!(matches!(target, Target::Device(..)));
        target.commit().unwrap();
    }
}
