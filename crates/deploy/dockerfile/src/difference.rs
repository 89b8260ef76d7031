//! What a build changed in the file system, as a layer (OCI image specification, "Image Layer Filesystem Changeset").

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use tar::{Builder, EntryType, Header};

/// Before the names of files that are gone.
const WHITEOUT: &str = ".wh.";
/// What lets programs such as `ping` do more than their user.
const CAPABILITY: &str = "security.capability";

/// All files below a folder, but for some places, by their paths in it.
#[derive(Debug)]
pub(crate) struct Files(BTreeMap<PathBuf, State>);

/// Differs when a file does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct State {
    mode: u32,
    owner: (u32, u32),
    /// Not of folders: what is in them counts for itself.
    contents: Option<(u64, u64, i64, i64, i64, i64)>,
}

impl State {
    fn of(file: &Metadata) -> Self {
        let contents = (file.ino(), file.len(), file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec());
        Self { mode: file.mode(), owner: (file.uid(), file.gid()), contents: (!file.is_dir()).then_some(contents) }
    }

    fn is_folder(self) -> bool {
        self.contents.is_none()
    }
}

impl Files {
    /// `without` are paths in the folder, too.
    pub(crate) fn list(folder: &Path, without: &BTreeSet<PathBuf>) -> io::Result<Self> {
        let (mut files, mut waiting) = (BTreeMap::new(), vec![PathBuf::new()]);
        while let Some(place) = waiting.pop() {
            for entry in std::fs::read_dir(folder.join(&place))? {
                let entry = entry?;
                let path = place.join(entry.file_name());
                if without.contains(&path) {
                    continue;
                }
                let about = entry.metadata()?;
                if about.is_dir() {
                    waiting.push(path.clone());
                }
                files.insert(path, State::of(&about));
            }
        }
        Ok(Self(files))
    }

    /// Paths that an earlier list lacks; folders come before what is in them.
    pub(crate) fn new_since(&self, before: &Self) -> Vec<&Path> {
        self.0.keys().filter(|path| !before.0.contains_key(*path)).map(PathBuf::as_path).collect()
    }

    /// Writes what differs from an earlier list as a tar; returns how many files that are.
    pub(crate) fn pack_changes(&self, before: &Self, folder: &Path, out: impl Write) -> io::Result<usize> {
        let mut changed = BTreeSet::new();
        for (path, state) in &self.0 {
            if before.0.get(path) != Some(state) {
                // With the folders that it is in: a layer says who they belong to.
                changed.extend(path.ancestors().filter(|path| !path.as_os_str().is_empty()));
            }
        }
        let mut tar = Builder::new(out);
        let mut links = HashMap::new();
        for path in &changed {
            add(&mut tar, &folder.join(path), path.to_path_buf(), &mut links)?;
        }
        let mut count = changed.len();
        for path in before.0.keys().filter(|path| !self.0.contains_key(*path)) {
            let parent = path.parent().unwrap_or(Path::new(""));
            // What was in a folder that is gone, went with it.
            if parent.as_os_str().is_empty() || self.0.get(parent).is_some_and(|state| state.is_folder()) {
                let mut name = std::ffi::OsString::from(WHITEOUT);
                name.push(path.file_name().unwrap_or_default());
                tar.append_data(&mut whiteout(), parent.join(name), io::empty())?;
                count += 1;
            }
        }
        tar.into_inner()?.flush()?;
        Ok(count)
    }

    /// Writes what is at these paths of the folder as a tar, with their names. Links on the way to them are followed.
    pub(crate) fn pack(&self, paths: &BTreeSet<String>, folder: &Path, out: impl Write) -> io::Result<()> {
        let (mut tar, folder) = (Builder::new(out), folder.canonicalize()?);
        let inside = |path: &str| paths.iter().any(|other| other != path && Path::new(path).starts_with(other));
        for path in paths.iter().filter(|path| !inside(path)) {
            let name = Path::new(path.trim_start_matches('/'));
            // Whoever copies what is not there is told so.
            let Ok(full) = folder.join(name).canonicalize() else { continue };
            let Ok(place) = full.strip_prefix(&folder) else { continue };
            // Names within one path: another one may have the same file once more.
            let mut links = HashMap::new();
            let inside = self.0.range(place.to_path_buf()..).take_while(|(path, _)| path.starts_with(place));
            for (path, _) in inside {
                let rest = path.strip_prefix(place).unwrap_or(path);
                let name = if rest.as_os_str().is_empty() { name.to_owned() } else { name.join(rest) };
                add(&mut tar, &folder.join(path), name, &mut links)?;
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

/// `links` has the files with several names that are there already.
fn add(
    tar: &mut Builder<impl Write>,
    full: &Path,
    name: PathBuf,
    links: &mut HashMap<(u64, u64), PathBuf>,
) -> io::Result<()> {
    let about = full.symlink_metadata()?;
    let kind = about.file_type();
    if kind.is_socket() {
        return Ok(()); // whoever listened there is gone
    }
    let mut header = Header::new_gnu();
    header.set_metadata(&about);
    if kind.is_symlink() {
        return tar.append_link(&mut header, name, std::fs::read_link(full)?);
    }
    if !kind.is_dir() && about.nlink() > 1 {
        if let Some(first) = links.get(&(about.dev(), about.ino())) {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            return tar.append_link(&mut header, name, first);
        }
        links.insert((about.dev(), about.ino()), name.clone());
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
    fn a_layer_has_what_changed_and_hides_what_is_gone() {
        let folder = tempfile::tempdir().unwrap();
        let at = |path: &str| folder.path().join(path);
        for path in ["same/deep", "gone/deep", "mount", "cut"] {
            fs::create_dir_all(at(path)).unwrap();
        }
        for path in ["same/file", "same/deep/old", "gone/deep/file", "cut/a", "cut/b"] {
            fs::write(at(path), "1").unwrap();
        }
        let without = BTreeSet::from([PathBuf::from("mount")]);
        let before = Files::list(folder.path(), &without).unwrap();
        fs::remove_dir_all(at("gone")).unwrap();
        fs::remove_file(at("cut/a")).unwrap();
        fs::write(at("same/deep/old"), "22").unwrap();
        fs::write(at("new"), "3").unwrap();
        fs::hard_link(at("new"), at("same/deep/twin")).unwrap();
        std::os::unix::fs::symlink("new", at("link")).unwrap();
        fs::write(at("mount/file"), "4").unwrap();
        let (after, mut tar) = (Files::list(folder.path(), &without).unwrap(), Vec::new());
        assert_eq!(after.pack_changes(&before, folder.path(), &mut tar).unwrap(), 8);
        let mut archive = tar::Archive::new(&tar[..]);
        let entries = archive.entries().unwrap().map(|entry| {
            let entry = entry.unwrap();
            let path = entry.path().unwrap().display().to_string();
            (path, entry.header().entry_type().as_byte() as char, entry.size())
        });
        let wanted = [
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
        let mut wanted: Vec<_> = wanted.map(|(path, kind, size)| (path.to_owned(), kind, size)).into();
        wanted.sort();
        assert_eq!(found, wanted);
    }
}
