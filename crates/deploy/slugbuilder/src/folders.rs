//! Where a build works.

use std::path::{Path, PathBuf};

/// Folders of one build.
#[derive(Clone, Debug)]
pub struct Folders {
    /// The code: where the app lives when it runs, too, so that paths which tools write down stay true.
    pub app: PathBuf,
    /// Everything else; on the disk that has room.
    pub work: PathBuf,
    /// Built-in buildpacks, and the file `order` about them.
    pub buildpacks: PathBuf,
    /// Has the list of users, to which the build's own is added.
    pub etc: PathBuf,
}

impl Default for Folders {
    /// Those in the images.
    fn default() -> Self {
        Self { app: "/app".into(), work: "/tmp".into(), buildpacks: "/builder/buildpacks".into(), etc: "/etc".into() }
    }
}

impl Folders {
    /// What the app's builds keep for the next one: `CACHE_DIR` of buildpacks.
    pub(crate) fn cache(&self) -> PathBuf {
        self.work.join("cache")
    }

    /// A file for each variable of the app: `ENV_DIR` of buildpacks.
    pub(crate) fn env(&self) -> PathBuf {
        self.work.join("env")
    }

    /// `HOME` during the build. Not the app's folder: nothing that tools leave here becomes part of the slug.
    pub(crate) fn home(&self) -> PathBuf {
        self.work.join("home")
    }

    /// Buildpacks that were fetched.
    pub(crate) fn fetched(&self) -> PathBuf {
        self.work.join("buildpacks")
    }

    /// The file of one of its layers, by its number.
    pub(crate) fn slug(&self, layer: usize) -> PathBuf {
        self.work.join(format!("slug-{layer}.squashfs"))
    }

    /// What is in the slug besides the app.
    pub(crate) fn slug_etc(&self) -> PathBuf {
        self.work.join("slug/etc")
    }

    /// Those that buildpacks write to.
    pub(crate) fn open_to_buildpacks(&self) -> [PathBuf; 5] {
        [self.app.clone(), self.cache(), self.env(), self.home(), self.fetched()]
    }
}

/// The name of a file or folder for people.
pub(crate) fn name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}
