//! The directory layout of a build.

use std::path::{Path, PathBuf};

use flynn_types::build::WORKSPACE;

/// Directories of one build.
#[derive(Clone, Debug)]
pub struct BuildDirs {
    /// The app's code. The path is the same at run time, so that absolute paths stay valid.
    pub app: PathBuf,
    /// The parent of all scratch directories, on a disk with enough space.
    pub work: PathBuf,
    /// The built-in buildpacks and their `order` file.
    pub buildpacks: PathBuf,
    /// Holds `passwd` and `group`, to which the build user is added.
    pub etc: PathBuf,
    /// The host may keep this directory for the app's next build. It is on the file system of `app` and `work`.
    pub workspace: PathBuf,
}

impl Default for BuildDirs {
    /// The layout of the stack's images.
    fn default() -> Self {
        Self {
            app: "/app".into(),
            work: "/tmp".into(),
            buildpacks: "/builder/buildpacks".into(),
            etc: "/etc".into(),
            workspace: Path::new("/").join(WORKSPACE),
        }
    }
}

impl BuildDirs {
    /// The buildpacks' `CACHE_DIR`, which persists between builds.
    pub(crate) fn cache(&self) -> PathBuf {
        self.work.join("cache")
    }

    /// A file for each variable of the app: `ENV_DIR` of buildpacks.
    pub(crate) fn env(&self) -> PathBuf {
        self.work.join("env")
    }

    /// `HOME` during the build. Not the app's directory: nothing that tools leave here becomes part of the slug.
    pub(crate) fn home(&self) -> PathBuf {
        self.work.join("home")
    }

    /// Buildpacks that were fetched.
    pub(crate) fn fetched(&self) -> PathBuf {
        self.work.join("buildpacks")
    }

    /// The file of a slug layer.
    pub(crate) fn slug(&self, layer: usize) -> PathBuf {
        self.work.join(format!("slug-{layer}.squashfs"))
    }

    /// The slug's `/etc`.
    pub(crate) fn slug_etc(&self) -> PathBuf {
        self.work.join("slug/etc")
    }

    /// The directories that buildpacks write to.
    pub(crate) fn writable_by_buildpacks(&self) -> [PathBuf; 5] {
        [self.app.clone(), self.cache(), self.env(), self.home(), self.fetched()]
    }
}

/// Returns a path's last component for messages.
pub(crate) fn name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}
