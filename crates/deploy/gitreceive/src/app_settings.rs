//! The settings for pushes in an app's metadata (`flynn meta set`).

use std::path::{Path, PathBuf};

use flynn_next_release::setting;
use flynn_types::controller::App;

use crate::build::source_tar::normalize;

pub(crate) const FOLDER: &str = "build.folder";
pub(crate) const DOCKERFILE: &str = "build.dockerfile";

/// Which part of the code is built, and how.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BuildSettings {
    /// Empty for the top folder.
    pub(crate) folder: PathBuf,
    /// Relative to `folder`, or else to the top folder.
    pub(crate) dockerfile: Option<PathBuf>,
}

impl BuildSettings {
    pub(crate) fn of(app: &App) -> Self {
        // Windows shells complete paths with backslashes.
        let path = |key| setting(app, key).map(|text| PathBuf::from(text.replace('\\', "/")));
        Self { folder: normalize(path(FOLDER).as_deref().unwrap_or(Path::new(""))), dockerfile: path(DOCKERFILE) }
    }
}
