//! Copies a file or a directory through a stream. The client and the init of a job are the two ends of `flynn cp`.
//!
//! **Invariant:** the receiver changes nothing outside of the destination, whatever the stream holds, and nothing at all if the
//! stream is cut off.

#![forbid(unsafe_code)]

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// The name of the file or directory in the tar stream. The receiver chooses its real name.
const ROOT: &str = "content";
/// The last entry, because a tar stream that ends between two entries looks complete.
const END: &str = "end";

/// Writes `path` to a stream. Symbolic links inside of a directory stay links.
pub fn pack(path: &Path, to: impl Write) -> io::Result<()> {
    pack_without_following(&path.canonicalize()?, to)
}

fn pack_without_following(path: &Path, to: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(to);
    archive.follow_symlinks(false);
    if is_directory(path) {
        archive.append_dir_all(ROOT, path)?;
    } else {
        archive.append_path_with_name(path, ROOT)?;
    }

    let mut end = tar::Header::new_gnu();
    end.set_size(0);
    end.set_mode(0o600);
    archive.append_data(&mut end, END, io::empty())?;
    archive.into_inner()?.flush()
}

/// Reads a stream of [`pack`] into `destination`, or into `destination/name` if that is an existing directory.
pub fn unpack(from: impl Read, destination: &Path, name: &OsStr) -> io::Result<()> {
    let destination = std::path::absolute(destination)?;
    let (parent, target) = match destination.parent() {
        Some(parent) if !destination.is_dir() => (parent, destination.clone()),
        _ => (destination.as_path(), destination.join(name)),
    };

    // An existing target may be a volume, whose parent has less room or belongs to another user.
    let staging = stage(from, if is_directory(&target) { &target } else { parent })?;
    merge(staging.path().join(ROOT), target)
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
