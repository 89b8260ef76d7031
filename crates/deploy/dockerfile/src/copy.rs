//! Files of the code, on their way into the image.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use crate::Ignored;
use crate::mode::Mode;

/// How files are in the image.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attributes {
    /// User and group, instead of the ones that the file has.
    pub(crate) owner: Option<(u32, u32)>,
    /// What becomes of the one that the file has.
    pub(crate) mode: Option<Mode>,
    /// Whether files come from git, which knows only of one bit.
    pub(crate) of_git: bool,
}

/// The files that a name with `*` and `?` in it means, sorted. Nothing outside of `root` has a name. `**` is any folders,
/// or none, if the copies keep theirs.
pub(crate) fn find(root: &Path, name: &str, keeps_folders: bool) -> io::Result<Vec<PathBuf>> {
    let mut found = vec![root.to_owned()];
    for part in name.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            return Ok(Vec::new());
        }
        let mut next = Vec::new();
        for place in found {
            if keeps_folders && part == "**" && place.is_dir() {
                next.extend(folders(place)?);
            } else if !part.contains(['*', '?']) {
                next.extend(Some(place.join(part)).filter(|path| path.symlink_metadata().is_ok()));
            } else if place.is_dir() {
                for entry in fs::read_dir(place)? {
                    let entry = entry?;
                    if matches(part.as_bytes(), entry.file_name().as_encoded_bytes()) {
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

/// A folder and all that are in it.
fn folders(top: PathBuf) -> io::Result<Vec<PathBuf>> {
    let mut found = vec![top];
    let mut seen = 0;
    while let Some(folder) = found.get(seen).cloned() {
        seen += 1;
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                found.push(entry.path());
            }
        }
    }
    Ok(found)
}

/// Whether a name is what a pattern with `*` and `?` means.
pub(crate) fn matches(pattern: &[u8], name: &[u8]) -> bool {
    match (pattern, name) {
        ([], []) => true,
        ([b'*', rest @ ..], _) => (0..=name.len()).any(|at| matches(rest, &name[at..])),
        ([b'?', pattern @ ..], [_, name @ ..]) => matches(pattern, name),
        ([first, pattern @ ..], [same, name @ ..]) if first == same => matches(pattern, name),
        _ => false,
    }
}

/// Copies a file to a path, or what is in a folder into one, but for what is left out of that.
pub(crate) fn copy(from: &Path, to: &Path, attributes: Attributes, left_out: &Ignored) -> io::Result<()> {
    copy_below(from, "", to, attributes, left_out)
}

/// `place` is where it is in the folder that is copied.
fn copy_below(from: &Path, place: &str, to: &Path, attributes: Attributes, left_out: &Ignored) -> io::Result<()> {
    let about = from.symlink_metadata()?;
    if about.is_dir() {
        if !to.is_dir() {
            fs::create_dir(to)?;
            attributes.set(to, Some(&about), 0o755)?;
        }
        let mut names = fs::read_dir(from)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.sort();
        return names.iter().try_for_each(|name| {
            let place = format!("{place}/{}", name.to_string_lossy());
            let place = place.trim_start_matches('/');
            if left_out.has(place) {
                return Ok(());
            }
            copy_below(&from.join(name), place, &to.join(name), attributes, left_out)
        });
    }
    make_room(to)?;
    if about.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
        let (uid, gid) = attributes.owner.unwrap_or((about.uid(), about.gid()));
        return lchown(to, Some(uid), Some(gid));
    }
    fs::copy(from, to)?;
    attributes.set(to, Some(&about), if about.mode() & 0o100 == 0 { 0o644 } else { 0o755 })?;
    fs::File::open(to)?.set_modified(about.modified()?)
}

/// Writes a file whose text is in the Dockerfile.
pub(crate) fn write(text: &str, to: &Path, attributes: Attributes) -> io::Result<()> {
    make_room(to)?;
    fs::write(to, text)?;
    attributes.set(to, None, 0o644)
}

/// A new file takes an old one's place: it must not be written through a link, or into a program that runs.
fn make_room(at: &Path) -> io::Result<()> {
    match fs::remove_file(at) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(err),
        _ => Ok(()),
    }
}

impl Attributes {
    /// `usual` is the mode of what has none that counts.
    fn set(self, path: &Path, like: Option<&Metadata>, usual: u32) -> io::Result<()> {
        let (uid, gid) = self.owner.or(like.map(|like| (like.uid(), like.gid()))).unwrap_or_default();
        lchown(path, Some(uid), Some(gid))?;
        let mode = like.filter(|_| !self.of_git).map_or(usual, |like| like.mode() & 0o7777);
        let is_folder = like.is_some_and(Metadata::is_dir);
        fs::set_permissions(path, Permissions::from_mode(self.mode.map_or(mode, |change| change.of(mode, is_folder))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_stand_for_several_files() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/src")).unwrap();
        for file in ["package.json", "package-lock.json", "a/b.c", "a/src/d.c"] {
            fs::write(root.path().join(file), "").unwrap();
        }
        for (name, files) in [
            ("package*.json", &["package-lock.json", "package.json"][..]),
            ("./a/?.c", &["a/b.c"]),
            ("*/*/d.c", &["a/src/d.c"]),
            (".", &[""]),
            ("none", &[]),
            ("../etc", &[]),
        ] {
            let wanted: Vec<_> = files.iter().map(|file| root.path().join(file)).collect();
            assert_eq!(find(root.path(), name, false).unwrap(), wanted, "{name}");
        }
        let everywhere = find(root.path(), "**/*.c", true).unwrap();
        assert_eq!(everywhere, ["a/b.c", "a/src/d.c"].map(|file| root.path().join(file)));
    }
}
