//! Adds files to a tar stream while a program may be changing them. The `tar` crate's own walk gives up at a socket or at a file
//! that has vanished, and writes a broken stream if a file changes its size.

use std::fs::{self, File};
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};

/// Adds a file, or a directory with all that is in it, under `name`. Returns a warning for each file that is not copied whole.
pub(crate) fn append(archive: &mut tar::Builder<impl Write>, top: &Path, name: &Path) -> io::Result<Vec<String>> {
    let mut warnings = Vec::new();
    let mut pending = vec![(top.to_owned(), name.to_owned())];
    while let Some((path, name)) = pending.pop() {
        let problem = match append_entry(archive, &path, &name, &mut pending) {
            Err(err) if path == top => return Err(err),
            // Each entry is opened before its header is written, so the stream is still whole.
            Err(err) if err.kind() == io::ErrorKind::NotFound => Some("has vanished, and is not copied"),
            Err(err) if err.kind() == io::ErrorKind::Unsupported => {
                Some("is a socket, a pipe or a device, and is not copied")
            }
            Err(err) => return Err(io::Error::new(err.kind(), format!("{}: {err}", path.display()))),
            Ok(is_whole) => (!is_whole).then_some("has shrunk meanwhile, so its copy ends with zeros"),
        };
        warnings.extend(problem.map(|problem| format!("{} {problem}", path.display())));
    }
    Ok(warnings)
}

/// Returns whether the entry is whole. Adds the entries of a directory to `pending`, so that they come in the order of their names.
fn append_entry(
    archive: &mut tar::Builder<impl Write>,
    path: &Path,
    name: &Path,
    pending: &mut Vec<(PathBuf, PathBuf)>,
) -> io::Result<bool> {
    let metadata = path.symlink_metadata()?;
    if metadata.is_file() {
        return append_file(archive, File::open(path)?, name);
    }
    if !metadata.is_dir() && !metadata.is_symlink() {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "a socket, a pipe or a device cannot be copied"));
    }

    if metadata.is_dir() {
        let mut entries = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        entries.sort();
        pending.extend(entries.iter().rev().map(|entry| (path.join(entry), name.join(entry))));
    }
    archive.append_path_with_name(path, name)?;
    Ok(true)
}

/// Sends exactly as many bytes as the file had when it was opened.
fn append_file(archive: &mut tar::Builder<impl Write>, mut file: File, name: &Path) -> io::Result<bool> {
    let metadata = file.metadata()?;
    if has_holes(&file, metadata.len())? {
        // The crate omits the holes, and sends only the parts that it has listed.
        archive.append_file(name, &mut file)?;
        return Ok(true);
    }

    let mut header = tar::Header::new_gnu();
    header.set_metadata(&metadata);
    let mut padding = io::repeat(0).take(metadata.len());
    archive.append_data(&mut header, name, file.chain(&mut padding).take(metadata.len()))?;
    Ok(padding.limit() == metadata.len())
}

#[cfg(target_os = "linux")]
fn has_holes(mut file: &File, size: u64) -> io::Result<bool> {
    let Ok(first_hole) = rustix::fs::seek(file, rustix::fs::SeekFrom::Hole(0)) else { return Ok(false) };
    io::Seek::rewind(&mut file)?;
    Ok(first_hole < size)
}

#[cfg(not(target_os = "linux"))]
fn has_holes(_: &File, _: u64) -> io::Result<bool> {
    Ok(false)
}
