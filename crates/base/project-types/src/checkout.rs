//! Answers the needs of a plan from a folder on disk.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};

use crate::tree::{Entry, EntryKind, MAX_FILE_BYTES, Needs, SourceTree, is_project_file, join_path};

/// Each file of a mounted folder also counts with this much, so that the number of files has a limit too.
const BYTES_PER_NAME: u64 = 256;

pub struct Checkout {
    root: PathBuf,
    /// The files and folders that git ignores. They are read only if a file names them, as it may name `.env`.
    ignored: BTreeSet<String>,
}

impl Checkout {
    pub fn new(root: &Path, ignored: BTreeSet<String>) -> io::Result<Self> {
        Ok(Self { root: root.canonicalize()?, ignored })
    }

    pub fn supply(&self, needs: &Needs, tree: &mut SourceTree) -> io::Result<()> {
        for path in &needs.entries {
            let entry = self.read(path, tree).map_err(|err| naming(path, &err))?;
            tree.entries.insert(path.clone(), entry);
        }
        for folder in &needs.digests {
            tree.digests.insert(folder.clone(), self.digest(folder).map_err(|err| naming(folder, &err))?);
        }
        Ok(())
    }

    /// Follows symbolic links, but not out of the checkout, and not into git's own files, which may hold a token.
    fn resolve(&self, path: &str) -> io::Result<Result<PathBuf, EntryKind>> {
        let Some(path) = join_path("", path) else { return Ok(Err(EntryKind::Outside)) };
        let mut full = self.root.clone();
        full.extend(path.split_terminator('/'));

        match full.canonicalize() {
            Ok(real) if real.strip_prefix(&self.root).is_ok_and(|rest| rest.iter().all(|part| part != ".git")) => {
                Ok(Ok(real))
            }
            Ok(_) => Ok(Err(EntryKind::Outside)),
            Err(err) if matches!(err.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Ok(Err(EntryKind::Missing))
            }
            Err(err) => Err(err),
        }
    }

    fn read(&self, path: &str, tree: &mut SourceTree) -> io::Result<Entry> {
        let real = match self.resolve(path)? {
            Ok(real) => real,
            Err(kind) => return Ok(Entry::of_kind(kind)),
        };
        if !real.is_dir() {
            return read_file(&real);
        }

        // An ignored folder has the data of a run on this computer.
        let names = if self.is_ignored(path) { Vec::new() } else { self.files_in(path)? };
        let mut files = Vec::new();
        let mut bytes = 0;
        for name in names {
            let inner = child(path, &name);
            let Ok(real) = self.resolve(&inner)? else { return Ok(Entry::of_kind(EntryKind::Outside)) };
            bytes += real.metadata()?.len() + BYTES_PER_NAME;
            if bytes > MAX_FILE_BYTES as u64 {
                return Ok(Entry::of_kind(EntryKind::TooLarge));
            }
            files.push((inner, read_file(&real)?));
        }
        tree.entries.extend(files);
        Ok(Entry::of_kind(EntryKind::Folder))
    }

    fn is_ignored(&self, path: &str) -> bool {
        self.ignored.contains(path) || path.rsplit_once('/').is_some_and(|(parent, _)| self.is_ignored(parent))
    }

    /// Returns the sorted paths of the files and links in a folder, relative to that folder.
    pub fn files_in(&self, folder: &str) -> io::Result<Vec<String>> {
        let Some(top) = self.resolve(folder)?.ok().filter(|top| top.is_dir()) else { return Ok(Vec::new()) };
        let mut files = Vec::new();
        let mut open = vec![(top, String::new())];
        while let Some((real, relative)) = open.pop() {
            for entry in fs::read_dir(real)? {
                let entry = entry?;
                let name = child(&relative, &entry.file_name().to_string_lossy());
                if entry.file_name() == ".git" || self.ignored.contains(&child(folder, &name)) {
                    continue;
                }

                let kind = entry.file_type()?;
                if kind.is_dir() {
                    open.push((entry.path(), name));
                } else if kind.is_file() || kind.is_symlink() {
                    files.push(name);
                }
            }
        }
        files.sort();
        Ok(files)
    }

    /// Returns the names and the places on disk of the files that a build gets.
    fn build_files(&self, folder: &str) -> io::Result<Vec<(String, PathBuf)>> {
        let Ok(top) = self.resolve(folder)? else { return Ok(Vec::new()) };
        let mut files = Vec::new();
        for name in self.files_in(folder)? {
            let mut path = top.clone();
            path.extend(name.split('/'));
            files.push((name, path));
        }
        Ok(files)
    }

    /// Times do not count, so two checkouts of one commit have the same digest.
    fn digest(&self, folder: &str) -> io::Result<String> {
        let files = self.build_files(folder)?;
        let mut hash = IoWrapper(Sha256::new());

        // A change of one service's settings must not rebuild and restart the others.
        for (name, path) in files.iter().filter(|(name, _)| !is_project_file(name)) {
            let metadata = path.symlink_metadata()?;
            write!(hash, "{name}\0{}\0{}\0", metadata.len(), is_executable(&metadata))?;
            if metadata.is_symlink() {
                write!(hash, "{}", fs::read_link(path)?.display())?;
            } else {
                io::copy(&mut File::open(path)?, &mut hash)?;
            }
        }
        Ok(if files.is_empty() { String::new() } else { hex::encode(hash.0.finalize()) })
    }

    /// Writes a folder as a tar. Links stay links.
    pub fn pack<W: Write>(&self, folder: &str, to: W) -> io::Result<W> {
        let mut tar = tar::Builder::new(to);
        let mut folders = BTreeSet::new();
        for (name, path) in self.build_files(folder)? {
            let metadata = path.symlink_metadata()?;
            for (end, _) in name.match_indices('/') {
                if folders.insert(name[..end].to_owned()) {
                    tar.append_data(&mut header(tar::EntryType::Directory, &metadata), &name[..=end], io::empty())?;
                }
            }

            if metadata.is_symlink() {
                tar.append_link(&mut header(tar::EntryType::Symlink, &metadata), name, fs::read_link(path)?)?;
            } else {
                tar.append_data(&mut header(tar::EntryType::Regular, &metadata), name, File::open(path)?)?;
            }
        }
        tar.into_inner()
    }
}

fn header(kind: tar::EntryType, metadata: &Metadata) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_metadata(metadata);
    header.set_entry_type(kind);
    header.set_size(if kind.is_file() { metadata.len() } else { 0 });
    header.set_mode(if kind.is_file() && !is_executable(metadata) { 0o644 } else { 0o755 });
    header.set_uid(0);
    header.set_gid(0);
    header
}

fn child(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}

fn naming(path: &str, err: &io::Error) -> io::Error {
    io::Error::new(err.kind(), format!("cannot read ./{path}: {err}"))
}

fn read_file(path: &Path) -> io::Result<Entry> {
    let metadata = path.metadata()?;
    Ok(if !metadata.is_file() {
        Entry::of_kind(EntryKind::Missing)
    } else if metadata.len() > MAX_FILE_BYTES as u64 {
        Entry::of_kind(EntryKind::TooLarge)
    } else {
        Entry { is_executable: is_executable(&metadata), ..Entry::file(fs::read(path)?) }
    })
}

#[cfg(unix)]
fn is_executable(metadata: &Metadata) -> bool {
    std::os::unix::fs::MetadataExt::mode(metadata) & 0o100 != 0
}

/// Windows has no such mode, so Docker makes all of its files executable too.
#[cfg(not(unix))]
fn is_executable(_: &Metadata) -> bool {
    true
}
