//! Edits the directory of a TUF repository. Only `timestamp.json` is ever replaced, and it is written last, so a web
//! server may serve the directory meanwhile.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use flynn_durable::AtomicFile;
use flynn_release::manifest::{channel_target, manifest_target};
use flynn_release::{Manifest, Target, Version, file_sha256};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tough::schema::{Signed, Snapshot, Targets, Timestamp};

use crate::keys::{Keys, header, now};

const TIMESTAMP: &str = "timestamp.json";

pub(crate) struct Repository {
    pub(crate) dir: PathBuf,
    /// Of all metadata but the root; 0 in a new repository.
    version: u64,
    targets: BTreeMap<String, Target>,
}

impl Repository {
    /// Opens or creates a repository. The directory is trusted.
    pub(crate) fn open(dir: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(dir.join("targets")).with_context(|| format!("create {}", dir.display()))?;
        let mut this = Self { dir: dir.to_owned(), version: 0, targets: BTreeMap::new() };
        if dir.join(TIMESTAMP).exists() {
            this.version = this.read::<Timestamp>(TIMESTAMP)?.version.get();
            for (name, target) in this.read::<Targets>(&format!("{}.targets.json", this.version))?.targets {
                let (name, sha256) = (name.raw().to_owned(), hex::encode(&*target.hashes.sha256));
                this.targets.insert(name.clone(), Target { name, length: target.length, sha256 });
            }
        }
        Ok(this)
    }

    fn read<T: serde::de::DeserializeOwned>(&self, name: &str) -> anyhow::Result<T> {
        let path = self.dir.join(name);
        let json = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
        Ok(serde_json::from_slice::<Signed<T>>(&json).with_context(|| format!("parse {}", path.display()))?.signed)
    }

    fn write(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        let path = self.dir.join(name);
        AtomicFile::new(&path).write(content).with_context(|| format!("write {}", path.display()))
    }

    pub(crate) fn target(&self, name: &str) -> anyhow::Result<&Target> {
        self.targets.get(name).with_context(|| format!("{} has no {name}", self.dir.display()))
    }

    pub(crate) fn manifest(&self, version: Version) -> anyhow::Result<Manifest> {
        let path = self.dir.join(self.target(&manifest_target(version))?.path());
        let json = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
        serde_json::from_slice(&json).with_context(|| format!("parse {}", path.display()))
    }

    pub(crate) fn add_file(&mut self, name: &str, path: &Path) -> anyhow::Result<()> {
        let (length, sha256) = file_sha256(path).with_context(|| format!("read {}", path.display()))?;
        let destination = self.add(Target { name: name.to_owned(), length, sha256 })?;
        let destination = self.dir.join(destination);
        if destination.exists() { Ok(()) } else { crate::copy(path, &destination, 0o644) }
    }

    pub(crate) fn add_content(&mut self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        let sha256 = hex::encode(Sha256::digest(content));
        let path = self.add(Target { name: name.to_owned(), length: content.len() as u64, sha256 })?;
        self.write(&path, content)
    }

    /// Returns the target's path.
    fn add(&mut self, target: Target) -> anyhow::Result<String> {
        let published = self.targets.entry(target.name.clone()).or_insert_with(|| target.clone());
        ensure!(*published == target, "{} is published with other content: choose a new version", target.name);
        Ok(target.path())
    }

    pub(crate) fn set_channel(&mut self, channel: &str, version: Version) -> anyhow::Result<()> {
        self.target(&manifest_target(version))?;
        self.targets.remove(&channel_target(channel));
        self.add_content(&channel_target(channel), format!("{version}\n").as_bytes())
    }

    /// Signs and publishes the targets. Returns the names of the metadata files that a client needs.
    pub(crate) fn sign(&mut self, keys: &Keys, days: u16) -> anyhow::Result<Vec<String>> {
        // Versions follow the clock, so that clients also accept a repository that was started again with the same keys.
        let version = (self.version + 1).max(now().timestamp().unsigned_abs());
        let describe = |name: &str, file: &[u8]| json!({name: {"version": version, "length": file.len(), "hashes": {"sha256": hex::encode(Sha256::digest(file))}}});
        let entry = |target: &Target| json!({"length": target.length, "hashes": {"sha256": target.sha256}});
        let mut targets = header::<Targets>(version, days);
        targets["targets"] = self.targets.iter().map(|(name, target)| (name.clone(), entry(target))).collect::<Value>();
        let targets = keys.sign::<Targets>(targets)?;
        let mut snapshot = header::<Snapshot>(version, days);
        snapshot["meta"] = describe("targets.json", &targets);
        let snapshot = keys.sign::<Snapshot>(snapshot)?;
        let mut timestamp = header::<Timestamp>(version, days);
        timestamp["meta"] = describe("snapshot.json", &snapshot);

        let mut files: Vec<_> = keys.roots()?.into_iter().map(|root| (root.name, root.text.into_bytes())).collect();
        for (name, root) in &files {
            let is_other = fs::read(self.dir.join(name)).is_ok_and(|published| published != *root);
            ensure!(!is_other, "{} was signed with other keys, and its clients trust only those", self.dir.display());
        }
        files.push((format!("{version}.targets.json"), targets));
        files.push((format!("{version}.snapshot.json"), snapshot));
        files.push((TIMESTAMP.to_owned(), keys.sign::<Timestamp>(timestamp)?));
        files.iter().try_for_each(|(name, content)| self.write(name, content))?;
        self.version = version;
        Ok(files.into_iter().map(|(name, _)| name).collect())
    }
}
