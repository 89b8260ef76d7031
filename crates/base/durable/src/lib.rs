//! Replaces files durably: writes a temporary file, syncs it, renames it, and syncs the directory.
//!
//! **Invariant:** readers see the whole old or the whole new content, also after a power cut. **Invariant:** after
//! success, the new content is on disk.

#![forbid(unsafe_code)]

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// A file that is about to be created or replaced.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct AtomicFile<'a> {
    path: &'a Path,
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix has modes"))]
    mode: u32,
    temporary_name: TemporaryName,
}

#[derive(Clone, Copy, Debug)]
enum TemporaryName {
    Fixed,
    Hidden,
    Visible,
}

/// The new content of an [`AtomicFile`] while it is written. Dropping it removes the temporary file.
#[derive(Debug)]
#[must_use]
pub struct PendingFile {
    file: File,
    temporary_path: PathBuf,
    destination: PathBuf,
    is_renamed: bool,
}

impl<'a> AtomicFile<'a> {
    /// A file with one writer at a time. The temporary file is `NAME.new`, so the next write removes what a crash left.
    pub fn new(path: &'a Path) -> Self {
        Self { path, mode: 0o666, temporary_name: TemporaryName::Fixed }
    }

    /// Lets only the owner read the file, from its first byte on.
    pub fn private(self) -> Self {
        Self { mode: 0o600, ..self }
    }

    /// Allows several writers at once; the last one wins. The temporary file is `.NAME.RANDOM`, which a crash leaves
    /// behind.
    pub fn concurrent(self) -> Self {
        Self { temporary_name: TemporaryName::Hidden, ..self }
    }

    /// Like [`AtomicFile::concurrent`], with the temporary file `NAME.RANDOM.partial`, so that users notice a leftover.
    pub fn visible(self) -> Self {
        Self { temporary_name: TemporaryName::Visible, ..self }
    }

    /// Replaces the file's content.
    pub fn write(self, content: impl AsRef<[u8]>) -> io::Result<()> {
        self.write_with(|file| file.write_all(content.as_ref()))
    }

    /// Replaces the file by the one that `fill` writes. If `fill` fails, the old file stays.
    pub fn write_with(self, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        let mut pending = self.start()?;
        fill(&mut pending.file)?;
        pending.commit()
    }

    /// Creates the temporary file, for content that cannot be written in one call.
    pub fn start(self) -> io::Result<PendingFile> {
        let temporary_path = self.temporary_path();
        let file = self.create(&temporary_path)?;
        Ok(PendingFile { file, temporary_path, destination: self.path.to_owned(), is_renamed: false })
    }

    fn temporary_path(self) -> PathBuf {
        let (prefix, suffix) = match self.temporary_name {
            TemporaryName::Fixed => ("", ".new".to_owned()),
            TemporaryName::Hidden => (".", format!(".{}", uuid::Uuid::new_v4())),
            TemporaryName::Visible => ("", format!(".{:08x}.partial", uuid::Uuid::new_v4().as_fields().0)),
        };
        let mut name = OsString::from(prefix);
        name.push(self.path.file_name().unwrap_or_default());
        name.push(suffix);
        self.path.with_file_name(name)
    }

    fn create(self, temporary: &Path) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, self.mode);
        match options.open(temporary) {
            // Truncating a leftover would keep its mode.
            Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {
                fs::remove_file(temporary)?;
                options.open(temporary)
            }
            opened => opened,
        }
    }
}

impl PendingFile {
    /// Returns the temporary file, which is open for writing only.
    pub fn as_file(&self) -> &File {
        &self.file
    }

    pub fn temporary_path(&self) -> &Path {
        &self.temporary_path
    }

    /// Moves the content to its destination without syncing it: for a file that is written again after every restart.
    pub fn commit_unsynced(mut self) -> io::Result<()> {
        fs::rename(&self.temporary_path, &self.destination)?;
        self.is_renamed = true;
        Ok(())
    }

    /// Syncs the content and moves it to its destination.
    pub fn commit(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.temporary_path, &self.destination)?;
        self.is_renamed = true;
        sync_parent(&self.destination)
    }
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _ = fs::remove_file(&self.temporary_path); // the caller reports the original error
        }
    }
}

/// Lets only the owner read a file that a database writes in place. Creates it empty if it is missing.
#[cfg(unix)]
pub fn make_private(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(0o600))
}

/// Syncs the directory that holds `path`, which makes a rename to that path durable. Only Unix can; elsewhere it does
/// nothing.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if !cfg!(unix) {
        return Ok(());
    }
    match File::open(directory).and_then(|directory| directory.sync_all()) {
        // Backups often go to network shares that cannot sync a directory, or to directories that are write-only.
        Err(err) if matches!(err.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::PermissionDenied) => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_write_that_fails_leaves_the_old_file_and_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        AtomicFile::new(&path).write("old").unwrap();
        let disk_fills_up = |file: &mut File| file.write_all(b"half").and(Err(io::ErrorKind::StorageFull.into()));
        let err = AtomicFile::new(&path).write_with(disk_fills_up).unwrap_err();
        assert_eq!(err.kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }

    #[test]
    fn a_leftover_of_a_crash_passes_on_neither_its_content_nor_its_mode() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys.json");
        fs::write(directory.path().join("keys.json.new"), "longer than the new content").unwrap();
        AtomicFile::new(&path).private().write("new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn saving_works_on_a_file_system_that_cannot_sync_directories() {
        assert!(File::open("/proc").unwrap().sync_all().is_err());
        sync_parent(Path::new("/proc/version")).unwrap();
        assert!(sync_parent(Path::new("/proc/missing/file")).is_err());
    }

    #[test]
    fn of_concurrent_writers_the_last_one_to_finish_wins() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("routes");
        let target = AtomicFile::new(&path).concurrent();
        target.write_with(|file| file.write_all(b"slow").and_then(|()| target.write("quick"))).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"slow");
    }
}
