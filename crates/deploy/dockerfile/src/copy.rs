//! Finds files by glob and copies them into the image.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::SystemTime;

use crate::IgnoreRules;
use crate::glob::{NamePattern, WILDCARDS};
use crate::mode::Mode;

/// The time of the files from git. With that of their commit, a compiler whose cache is newer would take them for unchanged.
/// With a time for each file, `make` would generate some of them again.
static BUILD_TIME: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);

/// The owner and mode of copied files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attributes {
    /// Overrides the file's user and group.
    pub(crate) owner: Option<(u32, u32)>,
    /// Changes the file's mode.
    pub(crate) mode: Option<Mode>,
    /// Whether the files come from git, which records only the executable bit.
    pub(crate) from_git: bool,
}

/// Returns the sorted paths in `root` that match a glob. A glob with `..` matches nothing. With
/// `keeps_parents`, `**` matches any number of directories.
pub(crate) fn find(root: &Path, name: &str, keeps_parents: bool) -> io::Result<Vec<PathBuf>> {
    let mut found = vec![root.to_owned()];
    for part in name.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            return Ok(Vec::new());
        }
        let pattern = NamePattern::new(part);
        let mut next = Vec::new();
        for location in found {
            if keeps_parents && part == "**" && location.is_dir() {
                next.extend(all_dirs(location)?);
            } else if !part.contains(WILDCARDS) {
                next.extend(Some(location.join(part)).filter(|path| path.symlink_metadata().is_ok()));
            } else if location.is_dir() {
                for entry in fs::read_dir(location)? {
                    let entry = entry?;
                    if pattern.matches(&entry.file_name().to_string_lossy()) {
                        next.push(entry.path());
                    }
                }
            }
        }
        next.sort();
        next.dedup();
        found = next;
    }
    Ok(found)
}

/// Returns a directory and all directories below it.
fn all_dirs(top: PathBuf) -> io::Result<Vec<PathBuf>> {
    let mut found = vec![top];
    let mut visited = 0;
    while let Some(dir) = found.get(visited).cloned() {
        visited += 1;
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                found.push(entry.path());
            }
        }
    }
    Ok(found)
}

/// Creates a directory and its parents. Returns those that were missing, the deepest first. Only they get the owner.
pub(crate) fn create_dirs(path: &Path, owner: Option<(u32, u32)>) -> io::Result<Vec<PathBuf>> {
    let missing: Vec<_> =
        path.ancestors().take_while(|dir| dir.symlink_metadata().is_err()).map(Path::to_owned).collect();
    fs::create_dir_all(path)?;

    if let Some((uid, gid)) = owner {
        missing.iter().try_for_each(|dir| lchown(dir, Some(uid), Some(gid)))?;
    }
    Ok(missing)
}

/// Copies a file or a directory's contents, skipping the `excluded` paths.
pub(crate) fn copy(from: &Path, to: &Path, attributes: Attributes, excluded: &IgnoreRules) -> io::Result<()> {
    copy_below(from, "", to, attributes, excluded)
}

/// `location` is the path of `from` relative to the copied directory.
fn copy_below(
    from: &Path,
    location: &str,
    to: &Path,
    attributes: Attributes,
    excluded: &IgnoreRules,
) -> io::Result<()> {
    let metadata = from.symlink_metadata()?;
    if metadata.is_dir() {
        if !to.is_dir() {
            fs::create_dir(to)?;
            attributes.set(to, Some(&metadata), 0o755)?;
        } else if !location.is_empty() && !to.is_symlink() && attributes.changes_existing_dirs() {
            attributes.set(to, Some(&metadata), 0o755)?;
        }
        let mut names = fs::read_dir(from)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.sort();
        return names.iter().try_for_each(|name| {
            let location = format!("{location}/{}", name.to_string_lossy());
            let location = location.trim_start_matches('/');
            if excluded.excludes(location) {
                return Ok(());
            }
            copy_below(&from.join(name), location, &to.join(name), attributes, excluded)
        });
    }
    remove_existing(to)?;
    if metadata.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
        let (uid, gid) = attributes.owner.unwrap_or((metadata.uid(), metadata.gid()));
        return lchown(to, Some(uid), Some(gid));
    }
    // A command may leave a socket or a pipe in a cache, and reading a pipe would never end.
    if !metadata.is_file() {
        return Ok(());
    }

    fs::copy(from, to)?;
    attributes.set(to, Some(&metadata), if metadata.mode() & 0o100 == 0 { 0o644 } else { 0o755 })?;

    let modified_at = if attributes.from_git { *BUILD_TIME } else { metadata.modified()? };
    fs::File::open(to)?.set_modified(modified_at)
}

/// Writes a file whose text is in the Dockerfile.
pub(crate) fn write(text: &str, to: &Path, attributes: Attributes) -> io::Result<()> {
    remove_existing(to)?;
    fs::write(to, text)?;
    attributes.set(to, None, 0o644)
}

/// Removes the old file, so that the new one is not written through a symlink or into a running binary.
fn remove_existing(at: &Path) -> io::Result<()> {
    match fs::remove_file(at) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(err),
        _ => Ok(()),
    }
}

impl Attributes {
    pub(crate) const UNCHANGED: Self = Self { owner: None, mode: None, from_git: false };

    /// `--chown` and `--chmod` also apply to the subdirectories that an earlier step has created.
    fn changes_existing_dirs(self) -> bool {
        self.mode.is_some() || self.owner.is_some_and(|owner| owner != (0, 0))
    }

    /// `default` is the mode for heredocs and files from git.
    fn set(self, path: &Path, original: Option<&Metadata>, default: u32) -> io::Result<()> {
        let (uid, gid) = self.owner.or(original.map(|original| (original.uid(), original.gid()))).unwrap_or_default();
        lchown(path, Some(uid), Some(gid))?;
        let mode = original.filter(|_| !self.from_git).map_or(default, |original| original.mode() & 0o7777);
        let is_dir = original.is_some_and(Metadata::is_dir);
        fs::set_permissions(path, Permissions::from_mode(self.mode.map_or(mode, |change| change.apply(mode, is_dir))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_owner_gets_the_subdirectories_that_exist_but_not_the_target() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        for dir in ["code/public", "app/public"] {
            fs::create_dir_all(at(dir)).unwrap();
        }

        let attributes = Attributes { owner: Some((7, 8)), mode: None, from_git: true };
        copy(&at("code"), &at("app"), attributes, &IgnoreRules::default()).unwrap();

        assert_eq!(["app", "app/public"].map(|dir| at(dir).metadata().unwrap().uid()), [0, 7]);
    }

    #[test]
    fn globs_match_several_files() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/src")).unwrap();
        for file in ["package.json", "package-lock.json", "a/b.c", "a/src/d.c"] {
            fs::write(root.path().join(file), "").unwrap();
        }
        for (name, files) in [
            ("package*.json", &["package-lock.json", "package.json"][..]),
            ("./a/?.c", &["a/b.c"]),
            ("packag[e].json", &["package.json"]),
            ("*/*/d.c", &["a/src/d.c"]),
            (".", &[""]),
            ("none", &[]),
            ("../etc", &[]),
        ] {
            let expected: Vec<_> = files.iter().map(|file| root.path().join(file)).collect();
            assert_eq!(find(root.path(), name, false).unwrap(), expected, "{name}");
        }
        let everywhere = find(root.path(), "**/*.c", true).unwrap();
        assert_eq!(everywhere, ["a/b.c", "a/src/d.c"].map(|file| root.path().join(file)));
    }
}
