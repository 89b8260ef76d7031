//! Folders whose contents do not belong to the image: `RUN --mount` of caches and of scratch.

use std::collections::BTreeSet;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use crate::difference::Files;

/// A folder of the image that has other contents while a command runs. Nobody in a build may mount.
#[derive(Debug)]
pub(crate) struct Cache {
    path: PathBuf,
    was: Was,
}

#[derive(Debug)]
enum Was {
    /// A link leads to the cache.
    Empty(Option<Metadata>),
    /// It stays, with what the command adds, but only as long as that runs.
    Full(Files),
}

impl Cache {
    /// `cache` is where the contents are, or will be.
    pub(crate) fn open(path: PathBuf, cache: &Path) -> io::Result<Self> {
        let about = match path.symlink_metadata() {
            Err(err) if err.kind() == io::ErrorKind::NotFound => None,
            about => Some(about?),
        };
        if about.is_some() && fs::read_dir(&path)?.next().is_some() {
            let files = Files::list(&path, &BTreeSet::new())?;
            return Ok(Self { path, was: Was::Full(files) });
        }
        fs::create_dir_all(cache)?;
        // Whoever the command runs as.
        fs::set_permissions(cache, Permissions::from_mode(0o777))?;
        if about.is_some() {
            fs::remove_dir(&path)?;
        } else if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        symlink(cache, &path)?;
        Ok(Self { path, was: Was::Empty(about) })
    }

    /// Makes the folder what it was. One that was not there is there and empty, as it is with Docker.
    pub(crate) fn close(self) -> io::Result<()> {
        match self.was {
            Was::Empty(about) => {
                fs::remove_file(&self.path)?;
                fs::create_dir(&self.path)?;
                let Some(about) = about else { return Ok(()) };
                chown(&self.path, Some(about.uid()), Some(about.gid()))?;
                fs::set_permissions(&self.path, about.permissions())
            }
            Was::Full(before) => {
                let now = Files::list(&self.path, &BTreeSet::new())?;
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
    fn what_a_command_leaves_in_a_cache_is_there_for_the_next_one_only() {
        let (root, caches) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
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
