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

use flynn_receiver_client::Receiver;
use serde::{Deserialize, Serialize};

use crate::cache::StoredCache;
use crate::dirs::BuildDirs;
use crate::files;
use crate::patch::Patch;

const INDEX: &str = "index.json";
const CACHE: &str = "cache";
/// The clock of file times may stand still for this long.
const CLOCK_TICK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default, Serialize, Deserialize)]
struct Index {
    stack: String,
    stored_cache: Option<StoredCache>,
    /// By name. In the workspace, a folder has its id as its name.
    #[serde(default)]
    folders: BTreeMap<String, Contents>,
}

/// Describes the files of a large folder.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Contents {
    /// The receiver's id of these files. Empty for a folder that the build has made or changed.
    pub(crate) id: String,
    /// Of the files without the patch.
    pub(crate) digest: String,
    pub(crate) patch: Patch,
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
    /// Until the slug is packed, it is known only for folders from the workspace.
    contents: Option<Contents>,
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
            let contents = index.folders.remove(&name);
            let contents =
                contents.filter(|kept| move_dir(&dirs.workspace.join(&kept.id), &dirs.app.join(&name)).is_ok());
            workspace.folders.push(Folder { name, id, contents, change_mark: None });
        }

        let _ = fs::remove_dir_all(&dirs.workspace); // a first build has none
        workspace
    }

    /// Applies the changes that the restored folders lack. A folder for which that fails is deleted.
    pub(crate) async fn update_folders(&mut self, receiver: &Receiver, app: &Path) -> io::Result<()> {
        for folder in &mut self.folders {
            let Some(kept) = folder.contents.as_mut().filter(|kept| kept.id != folder.id) else { continue };
            if kept.patch.fetch(receiver, app, &kept.id).await.is_some() {
                kept.id.clone_from(&folder.id);
            } else {
                folder.contents = None;
                fs::remove_dir_all(app.join(&folder.name))?;
            }
        }
        Ok(())
    }

    /// Returns the ids of the folders that need no fetching.
    pub(crate) fn restored_ids(&self) -> Vec<&str> {
        self.restored().map(|folder| folder.id.as_str()).collect()
    }

    pub(crate) fn restored_names(&self) -> Vec<&str> {
        self.restored().map(|folder| folder.name.as_str()).collect()
    }

    fn restored(&self) -> impl Iterator<Item = &Folder> {
        self.folders.iter().filter(|folder| folder.contents.is_some())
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

    /// Describes any folder at the top of the app, without reading it if possible. The result has a patch only if there is a
    /// layer for its digest.
    pub(crate) fn contents_of(
        &mut self,
        app: &Path,
        name: &OsStr,
        has_layer: impl Fn(&str) -> bool,
    ) -> io::Result<Contents> {
        let read = |id| files::digest_of_dir(app, name).map(|digest| Contents { id, digest, patch: Patch::default() });
        let Some(folder) = self.folders.iter_mut().find(|folder| name == folder.name.as_str()) else {
            return read(String::new());
        };
        match &folder.contents {
            Some(kept) if kept.patch.is_empty() || (has_layer(&kept.digest) && kept.patch.is_small(app)) => {
                Ok(kept.clone())
            }
            _ => Ok(folder.contents.insert(read(folder.id.clone())?).clone()),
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
        for Folder { name, contents, .. } in self.folders {
            let Some(contents) = contents else { continue };
            move_dir(&dirs.app.join(&name), &dirs.workspace.join(&contents.id))?;
            index.folders.insert(name, contents);
        }
        fs::write(dirs.workspace.join(INDEX), serde_json::to_vec(&index)?)
    }
}

/// Refuses a link, which a buildpack may have put in the place of a directory.
fn move_dir(from: &Path, to: &Path) -> io::Result<()> {
    if from.symlink_metadata()?.is_dir() { fs::rename(from, to) } else { Err(io::ErrorKind::NotADirectory.into()) }
}
