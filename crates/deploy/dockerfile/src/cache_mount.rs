//! Emulates `RUN --mount` of the types `cache` and `tmpfs`.

use std::collections::BTreeSet;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use crate::IgnoreRules;
use crate::copy::{self, Attributes};
use crate::mount_point::{NewDirs, remove_all};
use crate::snapshot::Snapshot;

/// A directory whose new contents stay out of the image. Build jobs lack the privilege for real mounts.
///
/// The cache's files are copied in, and all additions move back afterwards. A symlink would be faster, but `cp -r` and `tar`
/// would take the link instead of the files.
#[derive(Debug)]
pub(crate) struct Cache {
    path: PathBuf,
    /// The backing directory. A `tmpfs` has none.
    cache: Option<PathBuf>,
    /// The image's own files stay visible.
    files: Snapshot,
    original: Metadata,
    created: NewDirs,
}

/// The owner and the mode that the directory has during the command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Access {
    pub(crate) owner: (u32, u32),
    pub(crate) mode: Option<u32>,
}

impl Cache {
    /// `cache` is the backing directory, which is created if needed.
    pub(crate) fn open(path: PathBuf, cache: Option<PathBuf>, access: Access) -> io::Result<Self> {
        let created = NewDirs::create(&path)?;
        let files = Snapshot::list(&path, &BTreeSet::new())?;
        if let Some(cache) = &cache {
            fs::create_dir_all(cache)?;
            copy_all(&additions(cache, &files)?, cache, &path)?;
        }

        let original = path.metadata()?;
        chown(&path, Some(access.owner.0), Some(access.owner.1))?;
        if let Some(mode) = access.mode {
            fs::set_permissions(&path, Permissions::from_mode(mode))?;
        }
        Ok(Self { path, cache, files, original, created })
    }

    /// Restores the directory. As with Docker, a missing one is missing again.
    pub(crate) fn close(self) -> io::Result<()> {
        // Unlike a real mount, the directory can be removed by the command.
        fs::create_dir_all(&self.path)?;
        let added = additions(&self.path, &self.files)?;
        if let Some(cache) = &self.cache {
            fs::remove_dir_all(cache)?;
            fs::create_dir(cache)?;
            copy_all(&added, &self.path, cache)?;
        }
        added.iter().try_for_each(|path| remove_all(&self.path.join(path)))?;

        chown(&self.path, Some(self.original.uid()), Some(self.original.gid()))?;
        fs::set_permissions(&self.path, self.original.permissions())?;
        self.created.remove();
        Ok(())
    }
}

/// Returns the relative paths of the topmost entries of `dir` that the image's `files` lack.
fn additions(dir: &Path, files: &Snapshot) -> io::Result<Vec<PathBuf>> {
    let mut topmost: Vec<PathBuf> = Vec::new();
    // A directory's contents directly follow it in the list.
    for path in Snapshot::list(dir, &BTreeSet::new())?.new_since(files) {
        if !topmost.last().is_some_and(|last| path.starts_with(last)) {
            topmost.push(path.to_owned());
        }
    }
    Ok(topmost)
}

fn copy_all(paths: &[PathBuf], from: &Path, to: &Path) -> io::Result<()> {
    for path in paths {
        let target = to.join(path);
        fs::create_dir_all(target.parent().unwrap_or(to))?;
        copy::copy(&from.join(path), &target, Attributes::UNCHANGED, &IgnoreRules::default())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_contents_persist_but_stay_out_of_the_image() {
        let root = tempfile::tempdir().unwrap();
        let caches = tempfile::tempdir().unwrap();
        let path = root.path().join("a/cache");
        let open = || Cache::open(path.clone(), Some(caches.path().join("one")), Access::default()).unwrap();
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
    fn a_command_copies_or_moves_its_result_out_of_a_cache() {
        let root = tempfile::tempdir().unwrap();
        let caches = tempfile::tempdir().unwrap();
        let cache = Cache::open(root.path().join("dist"), Some(caches.path().join("dist")), Access::default()).unwrap();

        let script =
            "echo built >dist/page; mkfifo dist/pipe; cp -r dist copied; mv dist moved; mkdir dist; mkfifo dist/pipe";
        assert!(std::process::Command::new("sh").args(["-ec", script]).current_dir(&root).status().unwrap().success());
        cache.close().unwrap();
        caches.close().unwrap();

        for page in ["copied/page", "moved/page"] {
            assert_eq!(fs::read_to_string(root.path().join(page)).unwrap(), "built\n");
        }
    }

    #[test]
    fn a_cache_over_apts_directories_keeps_its_downloads() {
        let root = tempfile::tempdir().unwrap();
        let caches = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        fs::create_dir_all(at("archives/partial")).unwrap();
        let open = || {
            Cache::open(root.path().to_owned(), Some(caches.path().join("apt")), Access { owner: (7, 8), mode: None })
                .unwrap()
        };
        let cache = open();
        assert_eq!(root.path().metadata().unwrap().uid(), 7);
        fs::create_dir(at("lists")).unwrap();
        for name in ["archives/a.deb", "lists/index", "lists.old"] {
            fs::write(at(name), name).unwrap();
        }
        cache.close().unwrap();
        assert!(at("archives/partial").is_dir() && !at("archives/a.deb").exists() && !at("lists").exists());
        assert_eq!(root.path().metadata().unwrap().uid(), 0);

        let cache = open();
        assert_eq!(fs::read_to_string(at("archives/a.deb")).unwrap(), "archives/a.deb");
        fs::remove_file(at("archives/a.deb")).unwrap();
        cache.close().unwrap();
        let _cache = open();
        assert!(at("lists/index").exists() && at("lists.old").exists() && !at("archives/a.deb").exists());
    }
}
