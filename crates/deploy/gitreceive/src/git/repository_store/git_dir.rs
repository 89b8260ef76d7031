//! Reads and writes the files in a local copy's `.git`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::manifest::RefState;

/// Makes `git archive` export every file unchanged.
const ATTRIBUTES: &str = "* -export-ignore -export-subst\n";

/// Returns the names of the complete packs. Git writes a pack's index last.
pub(super) fn packs(git: &Path) -> io::Result<BTreeSet<String>> {
    let entries = match fs::read_dir(git.join("objects/pack")) {
        Err(err) if err.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?,
    };
    let mut names = BTreeSet::new();
    for entry in entries {
        let name = entry?.file_name();
        names.extend(name.to_str().and_then(|name| name.strip_suffix(".idx")).map(str::to_owned));
    }
    Ok(names)
}

/// Hard-links another copy's objects, except for the packs in `without`. Git never modifies these files.
pub(super) fn link(from: &Path, to: &Path, without: &BTreeSet<String>) -> io::Result<()> {
    for dir in fs::read_dir(from.join("objects"))? {
        let dir = dir?;
        let name = dir.file_name();
        // `pack`, and `00` to `ff`. Others belong to pushes in progress.
        if name != "pack" && name.len() != 2 {
            continue;
        }
        let target = to.join("objects").join(name);
        fs::create_dir_all(&target)?;
        for file in fs::read_dir(dir.path())? {
            let file = file?;
            let name = file.file_name();
            let stem = Path::new(&name).file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
            if stem.starts_with("tmp_") || without.contains(stem) {
                continue;
            }
            match fs::hard_link(file.path(), target.join(&name)) {
                // Repacked meanwhile: the new pack is linked or fetched instead.
                Err(err) if err.kind() == ErrorKind::NotFound => {}
                linked => linked?,
            }
        }
    }
    Ok(())
}

/// Returns the total size of a directory's files, skipping those that are deleted meanwhile.
pub(super) fn size(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => size(&entry.path()),
            metadata => metadata.map_or(0, |metadata| metadata.len()),
        })
        .sum()
}

/// Reads `HEAD` and the list of shallow commits.
pub(super) fn head_and_shallow(git: &Path) -> io::Result<(String, BTreeSet<String>)> {
    let shallow = match fs::read_to_string(git.join("shallow")) {
        Err(err) if err.kind() == ErrorKind::NotFound => String::new(),
        text => text?,
    };
    Ok((fs::read_to_string(git.join("HEAD"))?.trim().to_owned(), shallow.lines().map(str::to_owned).collect()))
}

/// Writes the refs of a new copy (gitrepository-layout(5)).
pub(super) fn write(git: &Path, state: &RefState) -> io::Result<()> {
    match fs::remove_dir_all(git.join("refs")) {
        Err(err) if err.kind() != ErrorKind::NotFound => return Err(err),
        _ => fs::create_dir_all(git.join("refs/heads"))?,
    }
    let refs: String = state.refs.iter().map(|(name, commit)| format!("{commit} {name}\n")).collect();
    fs::write(git.join("packed-refs"), refs)?;
    let shallow: String = state.shallow.iter().map(|commit| format!("{commit}\n")).collect();
    if !shallow.is_empty() {
        fs::write(git.join("shallow"), shallow)?;
    }
    fs::write(git.join("HEAD"), format!("{}\n", state.head))
}

/// Writes the attributes that all repositories share.
pub(crate) fn prepare(git: &Path) -> io::Result<()> {
    fs::create_dir_all(git.join("info"))?;
    fs::write(git.join("info/attributes"), ATTRIBUTES)
}
