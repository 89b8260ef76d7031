//! Copies a file or a directory through a stream. The client and the init of a job are the two ends of `flynn cp`.
//!
//! **Invariant:** the receiver changes nothing outside of the destination, whatever the stream holds, and nothing at all if the
//! stream is cut off.

#![forbid(unsafe_code)]

mod live_tree;

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// The name of the file or directory in the tar stream. The receiver chooses its real name.
const ROOT: &str = "content";
/// The last entry, because a tar stream that ends between two entries looks complete.
const END: &str = "end";

/// Writes `path` to a stream, and returns warnings. Symbolic links inside of a directory stay links.
pub fn pack(path: &Path, to: impl Write) -> io::Result<Vec<String>> {
    let path = path.canonicalize()?;
    let mut warnings = pack_without_following(&path, to)?;
    if let Some(log) = sqlite_log(&path) {
        warnings.push(format!("the copy may lack the database's newest changes, which are in {}", log.display()));
    }
    Ok(warnings)
}

fn pack_without_following(path: &Path, to: impl Write) -> io::Result<Vec<String>> {
    let mut archive = tar::Builder::new(to);
    archive.follow_symlinks(false);
    let warnings = live_tree::append(&mut archive, path, Path::new(ROOT))?;

    let mut end = tar::Header::new_gnu();
    end.set_size(0);
    end.set_mode(0o600);
    archive.append_data(&mut end, END, io::empty())?;
    archive.into_inner()?.flush()?;
    Ok(warnings)
}

/// Returns the write-ahead log that SQLite keeps beside a database while that is open, and after a crash.
fn sqlite_log(database: &Path) -> Option<PathBuf> {
    let mut log = database.as_os_str().to_owned();
    log.push("-wal");
    Some(PathBuf::from(log)).filter(|log| database.is_file() && log.is_file())
}

/// Reads a stream of [`pack`] into `destination`, or into `destination/name` if that is an existing directory. Returns warnings.
pub fn unpack(from: impl Read, destination: &Path, name: &OsStr) -> io::Result<Vec<String>> {
    let destination = std::path::absolute(destination)?;
    let (parent, target) = match destination.parent() {
        Some(parent) if !destination.is_dir() => (parent, destination.clone()),
        _ => (destination.as_path(), destination.join(name)),
    };

    // An existing target may be a volume, whose parent has less room or belongs to another user.
    let staging = stage(from, if is_directory(&target) { &target } else { parent })?;
    merge(staging.path().join(ROOT), target.clone())?;

    let advice = "unless it came with this database, stop the program that uses it, delete it, and copy again";
    Ok(sqlite_log(&target).map(|log| format!("{} can corrupt the copy: {advice}", log.display())).into_iter().collect())
}

/// Reads a whole stream into a temporary directory below `parent`.
fn stage(mut from: impl Read, parent: &Path) -> io::Result<tempfile::TempDir> {
    let staging = tempfile::Builder::new().prefix(".flynn-cp").tempdir_in(parent)?;
    tar::Archive::new(&mut from).unpack(staging.path())?;
    io::copy(&mut from, &mut io::sink())?;
    if !staging.path().join(END).exists() {
        return Err(io::Error::other("the copy was cut off"));
    }
    Ok(staging)
}

fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

/// Moves `from` to `to`. Other files in an existing directory stay. No symbolic link is followed.
fn merge(from: PathBuf, to: PathBuf) -> io::Result<()> {
    if !is_directory(&from) || !is_directory(&to) {
        return move_entry(&from, &to);
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        merge(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}

/// Like a rename, but also works into a volume that is mounted below the destination.
fn move_entry(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(err) if err.kind() == io::ErrorKind::CrossesDevices => {}
        result => return result,
    }

    let (reader, writer) = io::pipe()?;
    let staging = std::thread::scope(|scope| {
        // A failure of this thread cuts the stream off, which the reader reports.
        scope.spawn(|| pack_without_following(from, writer));
        stage(reader, to.parent().unwrap_or(to))
    })?;
    fs::rename(staging.path().join(ROOT), to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_is_cut_off_leaves_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let (source, target) = (dir.path().join("new"), dir.path().join("old"));
        fs::write(&source, "new").unwrap();
        fs::write(&target, "old").unwrap();
        let mut stream = Vec::new();
        pack(&source, &mut stream).unwrap();

        for length in [0, 514, 1024] {
            unpack(&stream[..length], &target, "new".as_ref()).unwrap_err();
            assert_eq!(fs::read(&target).unwrap(), b"old");
        }
        unpack(&stream[..], &target, "new".as_ref()).unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
    }

    /// Changes the files that are being packed, once the stream is in the middle of the one named `busy`.
    struct BusyApp<F> {
        stream: Vec<u8>,
        change: Option<F>,
    }

    impl<F: FnOnce()> Write for BusyApp<F> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if let Some(change) = self.change.take_if(|_| bytes.starts_with(b"content/busy")) {
                change();
            }
            self.stream.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_folder_is_copied_while_its_app_runs() {
        for (new_text, copied, warning_count) in [("a longer text", "a lon", 3), ("ab", "ab\0\0\0", 4)] {
            let dir = tempfile::tempdir().unwrap();
            let at = |name: &str| dir.path().join(name);
            fs::create_dir(at("data")).unwrap();
            for name in ["data/busy", "data/journal", "data/photo"] {
                fs::write(at(name), "first").unwrap();
            }
            let _socket = std::os::unix::net::UnixListener::bind(at("data/app.sock")).unwrap();
            assert!(std::process::Command::new("mkfifo").arg(at("data/control")).status().unwrap().success());

            let change = || {
                fs::write(at("data/busy"), new_text).unwrap();
                fs::remove_file(at("data/journal")).unwrap();
            };
            let mut app = BusyApp { stream: Vec::new(), change: Some(change) };
            let warnings = pack(&at("data"), &mut app).unwrap();
            unpack(&app.stream[..], &at("copy"), "data".as_ref()).unwrap();

            assert_eq!(
                ["copy/busy", "copy/photo"].map(|name| fs::read_to_string(at(name)).unwrap()),
                [copied, "first"]
            );
            assert_eq!(warnings.len(), warning_count, "{warnings:?}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_holes_of_a_sparse_file_are_not_sent() {
        let dir = tempfile::tempdir().unwrap();
        let (source, target) = (dir.path().join("map"), dir.path().join("copy"));
        fs::File::create(&source).unwrap().set_len(100 << 20).unwrap();

        let mut stream = Vec::new();
        pack(&source, &mut stream).unwrap();
        unpack(&stream[..], &target, "map".as_ref()).unwrap();

        assert!(stream.len() < 1 << 20 && target.metadata().unwrap().len() == 100 << 20);
    }

    #[test]
    fn copying_an_open_sqlite_database_gives_a_warning_on_each_side() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a.db", "a.db-wal", "b.db-wal"] {
            fs::write(dir.path().join(name), name).unwrap();
        }

        let mut stream = Vec::new();
        assert!(pack(&dir.path().join("a.db"), &mut stream).unwrap()[0].contains("a.db-wal"));
        assert!(unpack(&stream[..], &dir.path().join("b.db"), "a.db".as_ref()).unwrap()[0].contains("b.db-wal"));
        assert!(unpack(&stream[..], &dir.path().join("c.db"), "a.db".as_ref()).unwrap().is_empty());
    }

    #[cfg(unix)]
    #[test]
    fn a_link_from_an_earlier_copy_does_not_lead_out_of_the_destination() {
        let dir = tempfile::tempdir().unwrap();
        for path in ["source/link", "target/source", "outside"] {
            fs::create_dir_all(dir.path().join(path)).unwrap();
        }
        fs::write(dir.path().join("source/link/file"), "").unwrap();
        std::os::unix::fs::symlink(dir.path().join("outside"), dir.path().join("target/source/link")).unwrap();
        let mut stream = Vec::new();
        pack(&dir.path().join("source"), &mut stream).unwrap();

        unpack(&stream[..], &dir.path().join("target"), "source".as_ref()).unwrap_err();
        assert!(!dir.path().join("outside/file").exists());
    }
}
