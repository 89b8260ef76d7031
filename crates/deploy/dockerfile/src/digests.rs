//! Hashes the files of a tar for the cache keys of the steps that copy them.

use std::collections::BTreeMap;
use std::io::{self, Read};

use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};

use crate::IgnoreRules;
use crate::glob::NamePattern;

/// File digests by path. They do not depend on modification times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Digests(BTreeMap<String, File>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct File {
    digest: [u8; 32],
    is_link: bool,
}

/// Returns a path's components.
fn names(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !matches!(*name, "" | "."))
}

impl Digests {
    /// Reads an uncompressed tar to its end. Blocks.
    ///
    /// # Errors
    /// Fails if the tar is truncated or invalid.
    pub fn read(tar: impl Read, ignored: &IgnoreRules) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        for entry in tar::Archive::new(tar).entries()? {
            let mut entry = entry?;
            // Git writes the commit there.
            if entry.header().entry_type().is_pax_global_extensions() {
                continue;
            }
            let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let path = names(&path).collect::<Vec<_>>().join("/");
            if ignored.excludes(&path) {
                continue;
            }
            let header = entry.header();
            let mut hash = IoWrapper(Sha256::new());
            let kind = header.entry_type();
            let number = |field: io::Result<u64>| field.unwrap_or_default();
            let mode = header.mode().unwrap_or_default();
            let uid = number(header.uid());
            let gid = number(header.gid());
            hash.0.update(format!("{} {mode} {uid} {gid} ", kind.as_byte()));
            hash.0.update(entry.link_name_bytes().unwrap_or_default());
            io::copy(&mut entry, &mut hash)?;
            files.insert(path, File { digest: hash.0.finalize().into(), is_link: kind.is_symlink() });
        }
        Ok(Self(files))
    }

    /// Returns the hex SHA-256 of all files that a `COPY` source matches.
    pub fn digest(&self, source: &str) -> String {
        // Include everything below `**`.
        let pattern: Vec<_> = names(source).take_while(|name| *name != "**").map(NamePattern::new).collect();
        let is_match = |path: &str| {
            let mut path = names(path);
            pattern.iter().all(|pattern| path.next().is_some_and(|name| pattern.matches(name)))
        };
        let is_parent_symlink = |(path, file): (&String, &File)| {
            let path: Vec<_> = names(path).collect();
            let mut both = path.iter().zip(&pattern);
            file.is_link && path.len() < pattern.len() && both.all(|(name, pattern)| pattern.matches(name))
        };
        // A path through a symlink may refer to any file.
        let all = self.0.iter().any(is_parent_symlink);
        let mut hash = Sha256::new();
        for (path, file) in self.0.iter().filter(|(path, _)| all || is_match(path)) {
            hash.update(path);
            hash.update([0]);
            hash.update(file.digest);
        }
        hex::encode(hash.finalize())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digests(files: &[(&str, &str)]) -> Digests {
        let mut tar = tar::Builder::new(Vec::new());
        for (path, text) in files {
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(0);
            if let Some(target) = text.strip_prefix("-> ") {
                header.set_entry_type(tar::EntryType::Symlink);
                tar.append_link(&mut header, path, target).unwrap();
            } else {
                header.set_size(text.len() as u64);
                tar.append_data(&mut header, path, text.as_bytes()).unwrap();
            }
        }
        Digests::read(&tar.into_inner().unwrap()[..], &IgnoreRules::parse("*.md").unwrap()).unwrap()
    }

    #[test]
    fn a_digest_changes_only_with_matching_files() {
        let one = [("./package.json", "1"), ("src/a.js", "1"), ("lib", "-> src"), ("README.md", "1")];
        let old = digests(&one);
        for (file, text, changed) in [
            ("src/a.js", "2", &[".", "src", "src/*.js", "lib/a.js"][..]),
            ("package.json", "2", &[".", "package*.json", "./package.json", "lib/a.js"]),
            ("package-lock.json", "1", &[".", "package*.json", "lib/a.js"]),
            ("lib", "-> other", &[".", "lib", "lib/a.js"]),
            ("README.md", "2", &[]),
        ] {
            let new = digests(&[&one[..], &[(file, text)]].concat());
            for source in [".", "src", "src/*.js", "lib", "lib/a.js", "package*.json", "./package.json"] {
                assert_eq!(old.digest(source) != new.digest(source), changed.contains(&source), "{file}: {source}");
            }
        }
    }
}
