//! Copies the image's files and their owner into an empty named volume at the same path, as Docker does.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::Path;

use flynn_job_options::{COPY_MARKER, IMAGE_PATH};

pub(super) fn fill(mount: &Path, uid: u32, gid: u32) -> io::Result<()> {
    let volume = mount.canonicalize()?;
    let original = Path::new(IMAGE_PATH).join(volume.strip_prefix("/").unwrap_or(&volume));

    // Several jobs may share the volume, and start at once.
    let lock = File::open(&volume)?;
    lock.lock()?;

    let marker = volume.join(COPY_MARKER);
    let was_interrupted = marker.exists();
    File::create(&marker)?.sync_all()?;
    if original.is_dir() {
        copy_folder(&original, &volume, was_interrupted)?;
    }

    // Another service may have prepared the volume for its user already.
    if lock.metadata()?.uid() == 0 {
        match original.metadata() {
            Ok(metadata) if metadata.uid() != 0 || uid == 0 => copy_owner(&metadata, &volume)?,
            _ => lchown(&volume, Some(uid), Some(gid))?,
        }
    }
    fs::remove_file(marker)
}

/// Keeps the files that exist, except for one that an interrupted copy has left incomplete.
fn copy_folder(from: &Path, to: &Path, was_interrupted: bool) -> io::Result<()> {
    let device = to.metadata()?.dev();
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        let target = to.join(entry.file_name());
        let existing = target.symlink_metadata().ok();
        if existing.as_ref().is_some_and(|existing| existing.dev() != device) {
            continue; // something else is mounted there
        }

        let copied = if metadata.is_dir() {
            fs::create_dir_all(&target).and_then(|()| copy_folder(&entry.path(), &target, was_interrupted))
        } else if existing.is_some_and(|existing| !was_interrupted || existing.len() == metadata.len()) {
            Ok(())
        } else if metadata.is_symlink() {
            symlink(fs::read_link(entry.path())?, &target)
        } else if metadata.is_file() {
            fs::copy(entry.path(), &target).and_then(|_| File::open(&target)?.set_modified(metadata.modified()?))
        } else {
            continue;
        };

        match copied.and_then(|()| copy_owner(&metadata, &target)) {
            // Another volume is mounted there.
            Err(err) if err.kind() == io::ErrorKind::ReadOnlyFilesystem => {}
            result => result?,
        }
    }
    Ok(())
}

fn copy_owner(metadata: &Metadata, target: &Path) -> io::Result<()> {
    lchown(target, Some(metadata.uid()), Some(metadata.gid()))?;
    if metadata.is_symlink() { Ok(()) } else { fs::set_permissions(target, metadata.permissions()) }
}
