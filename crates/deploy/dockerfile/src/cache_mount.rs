//! Emulates `RUN --mount` of the types `cache` and `tmpfs`.

use std::collections::BTreeSet;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use crate::IgnoreRules;
use crate::copy::{self, Attributes};
use crate::mount_point::{NewDirs, remove_all};
use crate::snapshot::Snapshot;

/// A directory whose new contents stay out of the image. Build jobs lack the privilege for real mounts.
#[derive(Debug)]
pub(crate) struct Cache {
    path: PathBuf,
    original: OriginalDirectory,
}

#[derive(Debug)]
enum OriginalDirectory {
    /// A symlink to the cache takes the directory's place.
    Missing(NewDirs),
    /// A symlink to the cache replaces the directory.
    Empty(Metadata),
    /// The directory has files, so it stays. The cache's files are copied in, and all additions move back afterwards.
    Full { files: Snapshot, cache: PathBuf },
}

impl Cache {
    /// `cache` is the backing directory, which is created if needed.
    pub(crate) fn open(path: PathBuf, cache: &Path) -> io::Result<Self> {
        let metadata = match path.symlink_metadata() {
            Err(err) if err.kind() == io::ErrorKind::NotFound => None,
            metadata => Some(metadata?),
        };
        fs::create_dir_all(cache)?;
        if metadata.is_some() && fs::read_dir(&path)?.next().is_some() {
            let files = Snapshot::list(&path, &BTreeSet::new())?;
            copy_additions(cache, &files, &path)?;
            return Ok(Self { path, original: OriginalDirectory::Full { files, cache: cache.to_owned() } });
        }
        // The command may run as any user.
        fs::set_permissions(cache, Permissions::from_mode(0o777))?;
        let original = match metadata {
            Some(metadata) => fs::remove_dir(&path).map(|()| OriginalDirectory::Empty(metadata))?,
            None => OriginalDirectory::Missing(NewDirs::create(path.parent().unwrap_or(&path))?),
        };
        symlink(cache, &path)?;
        Ok(Self { path, original })
    }

    /// Restores the directory. As with Docker, a missing one is missing again.
    pub(crate) fn close(self) -> io::Result<()> {
        match self.original {
            OriginalDirectory::Missing(parents) => {
                fs::remove_file(&self.path)?;
                parents.remove();
                Ok(())
            }
            OriginalDirectory::Empty(metadata) => {
                fs::remove_file(&self.path)?;
                fs::create_dir(&self.path)?;
                chown(&self.path, Some(metadata.uid()), Some(metadata.gid()))?;
                fs::set_permissions(&self.path, metadata.permissions())
            }
            OriginalDirectory::Full { files, cache } => {
                fs::remove_dir_all(&cache)?;
                fs::create_dir(&cache)?;
                copy_additions(&self.path, &files, &cache)?.iter().try_for_each(|path| remove_all(path))
            }
        }
    }
}

/// Copies the entries of `from` that the image's `files` lack. Returns the topmost ones.
fn copy_additions(from: &Path, files: &Snapshot, to: &Path) -> io::Result<Vec<PathBuf>> {
    let mut copied: Vec<PathBuf> = Vec::new();
    // A directory's contents directly follow it in the list.
    for path in Snapshot::list(from, &BTreeSet::new())?.new_since(files) {
        let source = from.join(path);
        if copied.last().is_some_and(|last| source.starts_with(last)) {
            continue;
        }
        let target = to.join(path);
        fs::create_dir_all(target.parent().unwrap_or(to))?;
        copy::copy(&source, &target, Attributes::UNCHANGED, &IgnoreRules::default())?;
        copied.push(source);
    }
    Ok(copied)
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
        assert!(!root.path().join("a").exists(), "the image's user could not write there");
        let cache = open();
        assert_eq!(fs::read_to_string(path.join("folder/file")).unwrap(), "1");
        cache.close().unwrap();
    }

    #[test]
    fn a_cache_over_apts_directories_keeps_its_downloads() {
        let root = tempfile::tempdir().unwrap();
        let caches = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        fs::create_dir_all(at("archives/partial")).unwrap();
        let open = || Cache::open(root.path().to_owned(), &caches.path().join("apt")).unwrap();
        let cache = open();
        fs::create_dir(at("lists")).unwrap();
        for name in ["archives/a.deb", "lists/index", "lists.old"] {
            fs::write(at(name), name).unwrap();
        }
        cache.close().unwrap();
        assert!(at("archives/partial").is_dir() && !at("archives/a.deb").exists() && !at("lists").exists());

        let cache = open();
        assert_eq!(fs::read_to_string(at("archives/a.deb")).unwrap(), "archives/a.deb");
        fs::remove_file(at("archives/a.deb")).unwrap();
        cache.close().unwrap();
        let _cache = open();
        assert!(at("lists/index").exists() && at("lists.old").exists() && !at("archives/a.deb").exists());
    }
}
