//! The settings for pushes in an app's metadata (`flynn meta set`).

use std::path::{Path, PathBuf};

use flynn_types::controller::App;

use crate::build::source_tar::normalize;

pub(crate) const FOLDER: &str = "build.folder";
pub(crate) const DOCKERFILE: &str = "build.dockerfile";
pub(crate) const HEALTH_PATH: &str = "health.path";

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

/// Returns a setting unless it is missing or empty.
pub(crate) fn setting<'a>(app: &'a App, key: &str) -> Option<&'a str> {
    app.meta.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}
