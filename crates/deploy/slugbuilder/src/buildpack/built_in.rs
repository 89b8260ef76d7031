//! The buildpacks that come with the image, and how one of them is chosen.

use std::path::{Path, PathBuf};

use flynn_receiver_client::FileError;

use super::{Buildpack, recognise};
use crate::folders::Folders;
use crate::hook::Hooks;
use crate::{BuildError, output};

/// Names in the code's top folder that are shown when nothing recognises it.
const SHOWN_NAMES: usize = 12;

/// One line of the file `order`: a folder's name, and what the buildpack looks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BuiltIn {
    pub(super) name: String,
    pub(super) folder: PathBuf,
    looks_for: String,
}

impl BuiltIn {
    /// All of them, in the order in which they are asked.
    pub(super) fn list(dir: &Path) -> Result<Vec<Self>, BuildError> {
        let path = dir.join("order");
        let text = std::fs::read_to_string(&path).map_err(FileError::at("read", &path))?;
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        Ok(lines
            .map(|line| {
                let (name, looks_for) = line.split_once(' ').unwrap_or((line, ""));
                Self { name: name.to_owned(), folder: dir.join(name), looks_for: looks_for.trim().to_owned() }
            })
            .collect())
    }
}

/// The first that recognises the code.
pub(super) fn choose(all: &[BuiltIn], folders: &Folders, hooks: &Hooks) -> Result<Buildpack, BuildError> {
    for built_in in all {
        if let Some(recognised) = recognise(&built_in.folder, folders, hooks)? {
            output::title(format_args!("{recognised} app detected"));
            return Ok(Buildpack { folder: built_in.folder.clone(), recognised });
        }
    }
    output::title("Unable to select a buildpack");
    output::line("None of these is in the top folder of the code:");
    for built_in in all {
        output::line(format_args!("  {:<8} {}", built_in.name, built_in.looks_for));
    }
    output::line(format_args!("There is: {}", names(&folders.app)));
    output::line("Add one of them, or name a buildpack: flynn env set BUILDPACK_URL=https://…");
    Err(BuildError::Unrecognised)
}

/// What is in a folder, for people.
fn names(folder: &Path) -> String {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names.retain(|name| name != ".profile.d");
    match names.len().checked_sub(SHOWN_NAMES) {
        _ if names.is_empty() => "nothing".into(),
        Some(more @ 1..) => format!("{} and {more} more", names[..SHOWN_NAMES].join(", ")),
        _ => names.join(", "),
    }
}
