//! Leaves the cache and the large folders of the source on the host, where the app's next build may find them.
//!
//! A folder is left only if the build has not touched it, so it has exactly the files that its id stands for. A build that
//! fails leaves nothing.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cache::StoredCache;
use crate::dirs::BuildDirs;
use crate::files;

const INDEX: &str = "index.json";
const CACHE: &str = "cache";
/// The clock of file times may stand still for this long.
const CLOCK_TICK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default, Serialize, Deserialize)]
struct Index {
    stack: String,
    stored_cache: Option<StoredCache>,
    /// By the id of each folder, which is also its name in the workspace.
    digests: BTreeMap<String, String>,
}

#[derive(Default)]
pub(crate) struct Workspace {
    folders: Vec<Folder>,
    /// Describes the receiver's copy of the cache. `None` if the cache was not in the workspace, or has no copy.
    pub(crate) stored_cache: Option<StoredCache>,
}

/// A large folder of the source.
struct Folder {
    name: String,
    id: String,
    /// Of its files. Until the slug is packed, only folders from the workspace have one.
    digest: Option<String>,
    change_mark: Option<u64>,
}

impl Workspace {
    /// Moves what this build can use into its directories, and deletes the rest. `folder_ids` is by name.
    pub(crate) fn take(dirs: &BuildDirs, stack: &str, folder_ids: BTreeMap<String, String>) -> Self {
        let index = fs::read(dirs.workspace.join(INDEX)).unwrap_or_default();
        let mut index: Index = serde_json::from_slice(&index).unwrap_or_default();

        let mut workspace = Self::default();
        if index.stack == stack
            && index.stored_cache.is_some()
            && move_dir(&dirs.workspace.join(CACHE), &dirs.cache()).is_ok()
        {
            workspace.stored_cache = index.stored_cache;
        }
        for (name, id) in folder_ids {
            let digest = index.digests.remove(&id);
            let digest = digest.filter(|_| move_dir(&dirs.workspace.join(&id), &dirs.app.join(&name)).is_ok());
            workspace.folders.push(Folder { name, id, digest, change_mark: None });
        }

        let _ = fs::remove_dir_all(&dirs.workspace); // a first build has none
        workspace
    }

    /// Returns the ids of the folders that need no fetching.
    pub(crate) fn restored_ids(&self) -> Vec<&str> {
        self.restored().map(|folder| folder.id.as_str()).collect()
    }

    pub(crate) fn restored_names(&self) -> Vec<&str> {
        self.restored().map(|folder| folder.name.as_str()).collect()
    }

    fn restored(&self) -> impl Iterator<Item = &Folder> {
        self.folders.iter().filter(|folder| folder.digest.is_some())
    }

    /// Runs the build, and forgets the folders in which it has changed anything.
    pub(crate) fn watch<T>(&mut self, app: &Path, build: impl FnOnce() -> T) -> T {
        for folder in &mut self.folders {
            folder.change_mark = files::change_mark(&app.join(&folder.name)).ok();
            std::thread::sleep(CLOCK_TICK_INTERVAL);
        }

        let built = build();
        self.folders.retain(|folder| {
            files::change_mark(&app.join(&folder.name)).is_ok_and(|mark| Some(mark) == folder.change_mark)
        });
        built
    }

    /// Returns the digest of any folder at the top of the app, without reading it if that is known.
    pub(crate) fn digest_of(&mut self, app: &Path, name: &OsStr) -> io::Result<String> {
        match self.folders.iter_mut().find(|folder| name == folder.name.as_str()) {
            Some(Folder { digest: Some(digest), .. }) => Ok(digest.clone()),
            Some(folder) => Ok(folder.digest.insert(files::digest_of_dir(app, name)?).clone()),
            None => files::digest_of_dir(app, name),
        }
    }

    /// Moves the cache and the folders into the workspace, unless there are none.
    pub(crate) fn leave(self, dirs: &BuildDirs, stack: &str) -> io::Result<()> {
        if self.stored_cache.is_none() && self.folders.is_empty() {
            return Ok(());
        }
        fs::DirBuilder::new().mode(0o700).create(&dirs.workspace)?;

        let mut index = Index { stack: stack.to_owned(), stored_cache: self.stored_cache, ..Index::default() };
        if index.stored_cache.is_some() {
            move_dir(&dirs.cache(), &dirs.workspace.join(CACHE))?;
        }
        for Folder { name, id, digest, .. } in self.folders {
            let Some(digest) = digest else { continue };
            move_dir(&dirs.app.join(name), &dirs.workspace.join(&id))?;
            index.digests.insert(id, digest);
        }
        fs::write(dirs.workspace.join(INDEX), serde_json::to_vec(&index)?)
    }
}

/// Refuses a link, which a buildpack may have put in the place of a directory.
fn move_dir(from: &Path, to: &Path) -> io::Result<()> {
    if from.symlink_metadata()?.is_dir() { fs::rename(from, to) } else { Err(io::ErrorKind::NotADirectory.into()) }
}
