//! Lists the buildpacks in the image and detects which one applies.

use std::path::{Path, PathBuf};

use flynn_receiver_client::FileError;

use super::{Buildpack, run_detect};
use crate::dirs::BuildDirs;
use crate::hook::Hooks;
use crate::stack_parts::AbsentParts;
use crate::{BuildError, output};

/// How many of the app's top-level files to list when detection fails.
const SHOWN_NAMES: usize = 12;
/// The buildpacks that run the one of Node.js.
const BUILD_ASSETS: [&str; 3] = ["laravel", "python", "ruby"];

/// One line of the file `order`: a buildpack's name and the files that it looks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BuiltIn {
    pub(super) name: String,
    pub(super) dir: PathBuf,
    looks_for: String,
}

impl BuiltIn {
    /// Returns the built-in buildpacks in detection order.
    pub(super) fn list(root: &Path) -> Result<Vec<Self>, BuildError> {
        let path = root.join("order");
        let text = std::fs::read_to_string(&path).map_err(FileError::at("read", &path))?;
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        Ok(lines
            .map(|line| {
                let (name, looks_for) = line.split_once(' ').unwrap_or((line, ""));
                Self { name: name.to_owned(), dir: root.join(name), looks_for: looks_for.trim().to_owned() }
            })
            .collect())
    }

    /// Returns this buildpack's name, and that of Node.js if this one will run it for the app's assets.
    fn with_assets(&self, app: &Path) -> Vec<String> {
        let builds_assets = BUILD_ASSETS.contains(&self.name.as_str()) && app.join("package.json").exists();
        [self.name.clone()].into_iter().chain(builds_assets.then(|| "nodejs".to_owned())).collect()
    }
}

/// Returns the first buildpack that detects the app. An app with an empty `.buildpacks` may do without a buildpack.
pub(super) fn choose(
    all: &[BuiltIn],
    dirs: &BuildDirs,
    absent: &AbsentParts,
    hooks: &Hooks,
) -> Result<Option<Buildpack>, BuildError> {
    for built_in in all {
        if let Some(detected) = run_detect(&built_in.dir, dirs, hooks)? {
            absent.require_for_buildpacks(&built_in.with_assets(&dirs.app))?;
            output::title(format_args!("{detected} app detected"));
            return Ok(Some(Buildpack { dir: built_in.dir.clone(), detected }));
        }
    }
    if dirs.app.join(".buildpacks").is_file() {
        output::title("Using no buildpack, because .buildpacks is empty");
        return Ok(None);
    }

    output::title("Unable to select a buildpack");
    output::line("None of these is in the top folder of the code:");
    for built_in in all {
        output::line(format_args!("  {:<8} {}", built_in.name, built_in.looks_for));
    }
    output::line(format_args!("There is: {}", names(&dirs.app)));
    output::line("Add one of them, or name a buildpack: flynn env set BUILDPACK_URL=https://…");
    Err(BuildError::NotDetected)
}

/// Lists a directory for an error message.
fn names(dir: &Path) -> String {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names.retain(|name| name != ".profile.d");
    match names.len().checked_sub(SHOWN_NAMES) {
        _ if names.is_empty() => "nothing".into(),
        Some(more @ 1..) => format!("{} and {more} more", names[..SHOWN_NAMES].join(", ")),
        _ => names.join(", "),
    }
}
