//! The part of a repository that a plan needs.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The limit of each file, and of each mounted folder.
pub const MAX_FILE_BYTES: usize = 512 << 10;
/// The files name `.env`, which names further files, and so on. No chain is longer than this.
pub const MAX_ROUNDS: usize = 8;

/// All paths start at the top of the repository, and have slashes. The top itself is the empty path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SourceTree {
    /// A folder comes with the entries of all its files.
    pub entries: BTreeMap<String, Entry>,
    /// A digest of the contents of each folder that is built. It is empty if there is no such folder.
    pub digests: BTreeMap<String, String>,
    /// There are no other files, as for a pasted text.
    pub is_complete: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "SourceEntry")]
pub struct Entry {
    pub kind: EntryKind,
    pub base64: String,
    pub is_executable: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "SourceEntryKind")]
pub enum EntryKind {
    #[default]
    File,
    Folder,
    Missing,
    TooLarge,
    Outside,
}

/// The things to add to a request's tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "SourceNeeds")]
pub struct Needs {
    pub entries: BTreeSet<String>,
    pub digests: BTreeSet<String>,
}

impl Needs {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.digests.is_empty()
    }
}

impl Entry {
    pub fn file(content: impl AsRef<[u8]>) -> Self {
        Self { base64: BASE64_STANDARD.encode(content), ..Self::default() }
    }

    pub fn of_kind(kind: EntryKind) -> Self {
        Self { kind, ..Self::default() }
    }

    pub fn content(&self) -> Option<Vec<u8>> {
        BASE64_STANDARD.decode(&self.base64).ok()
    }
}

impl SourceTree {
    /// Returns the files below a folder, with their paths in it.
    pub fn files_in(&self, folder: &str) -> Vec<(&str, &Entry)> {
        self.entries_in(folder).into_iter().filter(|(_, entry)| entry.kind == EntryKind::File).collect()
    }

    /// Like [`Self::files_in`], but also returns the entries without a content, such as files that are too large.
    pub fn entries_in(&self, folder: &str) -> Vec<(&str, &Entry)> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let following = self.entries.range(prefix.clone()..);
        following.map_while(|(path, entry)| Some((path.strip_prefix(&prefix)?, entry))).collect()
    }

    /// Lets a complete tree, such as a template, build its own folders.
    pub fn add_digests(&mut self) {
        let mut hashes = BTreeMap::<String, Sha256>::new();
        for (path, entry) in self.files_in("").into_iter().filter(|(path, _)| !is_project_file(path)) {
            let parents = path.match_indices('/').map(|(end, _)| &path[..end]);
            for folder in parents.chain([""]) {
                let hash = hashes.entry(folder.to_owned()).or_default();
                hash.update(format!("{path}\0{}\0{}\0", entry.is_executable, entry.base64));
            }
        }
        self.digests = hashes.into_iter().map(|(folder, hash)| (folder, hex::encode(hash.finalize()))).collect();
    }
}

pub(crate) fn is_project_file(name: &str) -> bool {
    let is_compose = name.strip_prefix("docker-").unwrap_or(name).starts_with("compose.");
    name == "flynn.toml" || (is_compose && (name.ends_with(".yaml") || name.ends_with(".yml")))
}

/// Resolves a path that a file in `folder` names. Returns `None` if the result lies outside of the repository.
pub fn join_path(folder: &str, path: &str) -> Option<String> {
    if path.starts_with(['/', '\\', '~']) || path.contains(':') {
        return None;
    }

    let mut parts = Vec::new();
    for part in folder.split('/').chain(path.split(['/', '\\'])) {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}
