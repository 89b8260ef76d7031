//! Emulates `RUN --mount` of the types `cache` and `tmpfs`.

use std::collections::BTreeSet;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use crate::snapshot::Snapshot;

/// A directory whose new contents stay out of the image. Build jobs lack the privilege for real mounts.
#[derive(Debug)]
pub(crate) struct Cache {
    path: PathBuf,
    original: OriginalDirectory,
}

#[derive(Debug)]
enum OriginalDirectory {
    /// The directory was empty or missing. A symlink to the cache replaces it.
    Empty(Option<Metadata>),
    /// The directory has files, so it stays. The command's additions are removed afterwards.
    Full(Snapshot),
}

impl Cache {
    /// `cache` is the backing directory, which is created if needed.
    pub(crate) fn open(path: PathBuf, cache: &Path) -> io::Result<Self> {
        let metadata = match path.symlink_metadata() {
            Err(err) if err.kind() == io::ErrorKind::NotFound => None,
            metadata => Some(metadata?),
        };
        if metadata.is_some() && fs::read_dir(&path)?.next().is_some() {
            let files = Snapshot::list(&path, &BTreeSet::new())?;
            return Ok(Self { path, original: OriginalDirectory::Full(files) });
        }
        fs::create_dir_all(cache)?;
        // The command may run as any user.
        fs::set_permissions(cache, Permissions::from_mode(0o777))?;
        if metadata.is_some() {
            fs::remove_dir(&path)?;
        } else if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        symlink(cache, &path)?;
        Ok(Self { path, original: OriginalDirectory::Empty(metadata) })
    }

    /// Restores the directory. As with Docker, a missing one is left behind empty.
    pub(crate) fn close(self) -> io::Result<()> {
        match self.original {
            OriginalDirectory::Empty(metadata) => {
                fs::remove_file(&self.path)?;
                fs::create_dir(&self.path)?;
                let Some(metadata) = metadata else { return Ok(()) };
                chown(&self.path, Some(metadata.uid()), Some(metadata.gid()))?;
                fs::set_permissions(&self.path, metadata.permissions())
            }
            OriginalDirectory::Full(before) => {
                let now = Snapshot::list(&self.path, &BTreeSet::new())?;
                now.new_since(&before).iter().rev().try_for_each(|path| {
                    let path = self.path.join(path);
                    if path.symlink_metadata()?.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_contents_persist_but_stay_out_of_the_image() {
        let root = tempfile::tempdir().unwrap();
        let caches = tempfile::tempdir().unwrap();
        let path = root.path().join("a/cache");
        let open = || Cache::open(path.clone(), &caches.path().join("one")).unwrap();
        let cache = open();
        fs::create_dir(path.join("folder")).unwrap();
        fs::write(path.join("folder/file"), "1").unwrap();
        cache.close().unwrap();
        assert!(path.symlink_metadata().unwrap().is_dir() && fs::read_dir(&path).unwrap().next().is_none());
        let cache = open();
        assert_eq!(fs::read_to_string(path.join("folder/file")).unwrap(), "1");
        cache.close().unwrap();

        fs::write(path.join("of-the-image"), "2").unwrap();
        let cache = open();
        fs::create_dir(path.join("folder")).unwrap();
        fs::write(path.join("folder/file"), "3").unwrap();
        cache.close().unwrap();
        let left: Vec<_> = fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["of-the-image"]);
    }
}
