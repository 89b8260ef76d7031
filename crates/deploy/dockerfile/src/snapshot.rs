//! Snapshots the file system and packs its changes as a layer (OCI image specification, "Image Layer Filesystem
//! Changeset").

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use tar::{Builder, EntryType, Header};

/// The name prefix that marks a deleted file.
const WHITEOUT: &str = ".wh.";
/// The extended attribute for file capabilities, which programs such as `ping` need.
const CAPABILITY: &str = "security.capability";

/// The state of all files below a directory, by relative path.
#[derive(Debug)]
pub(crate) struct Snapshot(BTreeMap<PathBuf, State>);

/// Metadata that changes whenever the file does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct State {
    mode: u32,
    owner: (u32, u32),
    /// `None` for directories, whose entries are compared individually.
    contents: Option<(u64, u64, i64, i64, i64, i64)>,
}

impl State {
    fn of(file: &Metadata) -> Self {
        let contents = (file.ino(), file.len(), file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec());
        Self { mode: file.mode(), owner: (file.uid(), file.gid()), contents: (!file.is_dir()).then_some(contents) }
    }

    fn is_dir(self) -> bool {
        self.contents.is_none()
    }
}

impl Snapshot {
    /// Skips the relative paths in `without`.
    pub(crate) fn list(dir: &Path, without: &BTreeSet<PathBuf>) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        let mut pending = vec![PathBuf::new()];
        while let Some(location) = pending.pop() {
            for entry in std::fs::read_dir(dir.join(&location))? {
                let entry = entry?;
                let path = location.join(entry.file_name());
                if without.contains(&path) {
                    continue;
                }
                let metadata = entry.metadata()?;
                if metadata.is_dir() {
                    pending.push(path.clone());
                }
                files.insert(path, State::of(&metadata));
            }
        }
        Ok(Self(files))
    }

    /// Returns the paths that an earlier snapshot lacks, parents first.
    pub(crate) fn new_since(&self, before: &Self) -> Vec<&Path> {
        self.0.keys().filter(|path| !before.0.contains_key(*path)).map(PathBuf::as_path).collect()
    }

    /// Writes the changes since an earlier snapshot as a tar. Returns the number of entries.
    pub(crate) fn pack_changes(&self, before: &Self, dir: &Path, out: impl Write) -> io::Result<usize> {
        let mut changed = BTreeSet::new();
        for (path, state) in &self.0 {
            if before.0.get(path) != Some(state) {
                // Include the parents, because a layer also defines their owners.
                changed.extend(path.ancestors().filter(|path| !path.as_os_str().is_empty()));
            }
        }
        let mut tar = Builder::new(out);
        let mut links = HashMap::new();
        for path in &changed {
            add(&mut tar, &dir.join(path), path.to_path_buf(), &mut links)?;
        }
        let mut count = changed.len();
        for path in before.0.keys().filter(|path| !self.0.contains_key(*path)) {
            let parent = path.parent().unwrap_or(Path::new(""));
            // A deleted directory's whiteout covers its contents.
            if parent.as_os_str().is_empty() || self.0.get(parent).is_some_and(|state| state.is_dir()) {
                let mut name = std::ffi::OsString::from(WHITEOUT);
                name.push(path.file_name().unwrap_or_default());
                tar.append_data(&mut whiteout(), parent.join(name), io::empty())?;
                count += 1;
            }
        }
        tar.into_inner()?.flush()?;
        Ok(count)
    }

    /// Packs these paths as a tar, under their own names. Follows symlinks that lead to them.
    pub(crate) fn pack(&self, paths: &BTreeSet<String>, dir: &Path, out: impl Write) -> io::Result<()> {
        let mut tar = Builder::new(out);
        let dir = dir.canonicalize()?;
        let inside = |path: &str| paths.iter().any(|other| other != path && Path::new(path).starts_with(other));
        for path in paths.iter().filter(|path| !inside(path)) {
            let name = Path::new(path.trim_start_matches('/'));
            // The step that copies a missing path reports the error.
            let Ok(full) = dir.join(name).canonicalize() else { continue };
            let Ok(location) = full.strip_prefix(&dir) else { continue };
            // Track hard links per path, because another path may include the same file again.
            let mut links = HashMap::new();
            let inside = self.0.range(location.to_path_buf()..).take_while(|(path, _)| path.starts_with(location));
            for (path, _) in inside {
                let rest = path.strip_prefix(location).unwrap_or(path);
                let name = if rest.as_os_str().is_empty() { name.to_owned() } else { name.join(rest) };
                add(&mut tar, &dir.join(path), name, &mut links)?;
            }
        }
        tar.into_inner()?.flush()
    }
}

fn whiteout() -> Header {
    let mut header = Header::new_gnu();
    header.set_mode(0);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(0);
    header
}

/// `links` holds the hard-linked files that are already in the tar.
fn add(
    tar: &mut Builder<impl Write>,
    full: &Path,
    name: PathBuf,
    links: &mut HashMap<(u64, u64), PathBuf>,
) -> io::Result<()> {
    let metadata = full.symlink_metadata()?;
    let kind = metadata.file_type();
    if kind.is_socket() {
        return Ok(()); // its listener has exited
    }
    let mut header = Header::new_gnu();
    header.set_metadata(&metadata);
    if kind.is_symlink() {
        return tar.append_link(&mut header, name, std::fs::read_link(full)?);
    }
    if !kind.is_dir() && metadata.nlink() > 1 {
        if let Some(first) = links.get(&(metadata.dev(), metadata.ino())) {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            return tar.append_link(&mut header, name, first);
        }
        links.insert((metadata.dev(), metadata.ino()), name.clone());
    }
    if !kind.is_file() {
        return tar.append_data(&mut header, name, io::empty());
    }
    let mut value = [0_u8; 64];
    if let Ok(length) = rustix::fs::lgetxattr(full, CAPABILITY, &mut value) {
        tar.append_pax_extensions([(format!("SCHILY.xattr.{CAPABILITY}").as_str(), &value[..length])])?;
    }
    tar.append_data(&mut header, name, File::open(full)?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_layer_has_changed_files_and_whiteouts() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for path in ["same/deep", "gone/deep", "mount", "cut"] {
            fs::create_dir_all(at(path)).unwrap();
        }
        for path in ["same/file", "same/deep/old", "gone/deep/file", "cut/a", "cut/b"] {
            fs::write(at(path), "1").unwrap();
        }
        let without = BTreeSet::from([PathBuf::from("mount")]);
        let before = Snapshot::list(dir.path(), &without).unwrap();
        fs::remove_dir_all(at("gone")).unwrap();
        fs::remove_file(at("cut/a")).unwrap();
        fs::write(at("same/deep/old"), "22").unwrap();
        fs::write(at("new"), "3").unwrap();
        fs::hard_link(at("new"), at("same/deep/twin")).unwrap();
        std::os::unix::fs::symlink("new", at("link")).unwrap();
        fs::write(at("mount/file"), "4").unwrap();
        let after = Snapshot::list(dir.path(), &without).unwrap();
        let mut tar = Vec::new();
        assert_eq!(after.pack_changes(&before, dir.path(), &mut tar).unwrap(), 8);
        let mut archive = tar::Archive::new(&tar[..]);
        let entries = archive.entries().unwrap().map(|entry| {
            let entry = entry.unwrap();
            let path = entry.path().unwrap().display().to_string();
            (path, entry.header().entry_type().as_byte() as char, entry.size())
        });
        let expected = [
            ("link", '2', 0),
            ("new", '0', 1),
            ("same", '5', 0),
            ("same/deep", '5', 0),
            ("same/deep/old", '0', 2),
            ("same/deep/twin", '1', 0),
            ("cut/.wh.a", '0', 0),
            (".wh.gone", '0', 0),
        ];
        let mut found: Vec<_> =
            entries.map(|(path, kind, size)| (path.trim_end_matches('/').to_owned(), kind, size)).collect();
        found.sort();
        let mut expected: Vec<_> = expected.map(|(path, kind, size)| (path.to_owned(), kind, size)).into();
        expected.sort();
        assert_eq!(found, expected);
    }
}
