//! What files of a tar are, so that steps which copy them are known again.

use std::collections::BTreeMap;
use std::io::{self, Read};

use sha2::{Digest as _, Sha256};

use crate::Ignored;
use crate::copy::matches;

/// Files of a tar by their paths. Equal ones have equal digests, whenever they were written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Digests(BTreeMap<String, File>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct File {
    digest: [u8; 32],
    is_link: bool,
}

/// The names in a path.
fn names(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !matches!(*name, "" | "."))
}

impl Digests {
    /// Reads an uncompressed tar to its end. Blocks.
    ///
    /// # Errors
    /// It breaks off, or is none.
    pub fn read(tar: impl Read, ignored: &Ignored) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        for entry in tar::Archive::new(tar).entries()? {
            let mut entry = entry?;
            // Git writes the commit there.
            if entry.header().entry_type().is_pax_global_extensions() {
                continue;
            }
            let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let path = names(&path).collect::<Vec<_>>().join("/");
            if ignored.has(&path) {
                continue;
            }
            let (header, mut hash) = (entry.header(), Sha256::new());
            let kind = header.entry_type();
            let number = |field: io::Result<u64>| field.unwrap_or_default();
            let (mode, uid, gid) = (header.mode().unwrap_or_default(), number(header.uid()), number(header.gid()));
            hash.update(format!("{} {mode} {uid} {gid} ", kind.as_byte()));
            hash.update(entry.link_name_bytes().unwrap_or_default());
            io::copy(&mut entry, &mut hash)?;
            files.insert(path, File { digest: hash.finalize().into(), is_link: kind.is_symlink() });
        }
        Ok(Self(files))
    }

    /// The digest of all files that a source of `COPY` means: hex SHA-256.
    pub fn digest(&self, source: &str) -> String {
        // Below `**`, all counts.
        let wanted: Vec<_> = names(source).take_while(|name| *name != "**").collect();
        let fits = |path: &str| {
            let mut path = names(path);
            wanted.iter().all(|wanted| path.next().is_some_and(|name| matches(wanted.as_bytes(), name.as_bytes())))
        };
        let leads_on = |(path, file): (&String, &File)| {
            let path: Vec<_> = names(path).collect();
            let mut both = path.iter().zip(&wanted);
            file.is_link
                && path.len() < wanted.len()
                && both.all(|(name, wanted)| matches(wanted.as_bytes(), name.as_bytes()))
        };
        // By a link, files with any other names may be meant.
        let all = self.0.iter().any(leads_on);
        let mut hash = Sha256::new();
        for (path, file) in self.0.iter().filter(|(path, _)| all || fits(path)) {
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
        Digests::read(&tar.into_inner().unwrap()[..], &Ignored::parse("*.md").unwrap()).unwrap()
    }

    #[test]
    fn a_digest_changes_with_the_files_that_are_meant() {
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
