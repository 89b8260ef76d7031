//! The signing keys, and the roots that list them.
//!
//! `offline/` has three root keys, of which any two can replace all keys. `online/` has the keys that sign releases.
//! Files are named after key ids, so new keys overwrite nothing, and take effect when their root is written.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use aws_lc_rs::signature::Ed25519KeyPair;
use chrono::{DateTime, Days, SecondsFormat, Utc};
use flynn_durable::AtomicFile;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tough::schema::{Role, RoleType, Root, Signed};
use tough::sign::Sign as _;

/// Each role with its number of keys and its threshold.
const ROLES: [(RoleType, usize, usize); 4] =
    [(RoleType::Root, 3, 2), (RoleType::Targets, 1, 1), (RoleType::Snapshot, 1, 1), (RoleType::Timestamp, 1, 1)];
const ROOT_DAYS: u16 = 3650;

pub(crate) struct Keys {
    dir: PathBuf,
}

pub(crate) struct RootFile {
    pub(crate) name: String,
    pub(crate) text: String,
    root: Root,
}

impl Keys {
    pub(crate) fn in_dir(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// Returns all roots, oldest first. Clients follow this chain from the one that they know.
    pub(crate) fn roots(&self) -> anyhow::Result<Vec<RootFile>> {
        let names = (1..).map(|version| format!("{version}.root.json"));
        let read = |name: String| {
            let path = self.dir.join(&name);
            let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
            let root: Signed<Root> =
                serde_json::from_str(&text).with_context(|| format!("parse {}", path.display()))?;
            Ok(RootFile { name, text, root: root.signed })
        };
        names.take_while(|name| self.dir.join(name).exists()).map(read).collect()
    }

    pub(crate) fn newest_root(&self) -> anyhow::Result<RootFile> {
        self.roots()?.pop().with_context(|| format!("{} has no keys: make them with new-keys", self.dir.display()))
    }

    /// Makes new keys for all roles, and a root that both the old and the new root keys sign.
    pub(crate) fn replace(&self) -> anyhow::Result<()> {
        let roots = self.roots()?;
        let mut signers = roots.last().map_or(Ok(Vec::new()), |old| self.signers(&old.root, RoleType::Root))?;
        let mut root = header::<Root>(roots.len() as u64 + 1, ROOT_DAYS);
        root["consistent_snapshot"] = true.into();
        for (role, count, threshold) in ROLES {
            let mut ids = Vec::new();
            for _ in 0..count {
                let pair = Ed25519KeyPair::generate()?;
                let id = hex::encode(&*pair.tuf_key().key_id()?);
                let path = self.path(role, &id);
                fs::DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(&self.dir))?;
                let written = AtomicFile::new(&path).private().write(pair.to_pkcs8()?.as_ref());
                written.with_context(|| format!("write {}", path.display()))?;
                root["keys"][&id] = serde_json::to_value(pair.tuf_key())?;
                ids.push(id.clone());
                if role == RoleType::Root {
                    signers.push((id, pair));
                }
            }
            root["roles"][role.to_string()] = json!({"keyids": ids, "threshold": threshold});
        }
        let path = self.dir.join(format!("{}.root.json", roots.len() + 1));
        AtomicFile::new(&path)
            .write(sign_with::<Root>(root, &signers)?)
            .with_context(|| format!("write {}", path.display()))
    }

    /// Returns the file of a role's metadata.
    pub(crate) fn sign<T: Role + DeserializeOwned>(&self, metadata: Value) -> anyhow::Result<Vec<u8>> {
        sign_with::<T>(metadata, &self.signers(&self.newest_root()?.root, T::TYPE)?)
    }

    /// Loads the role's keys that are present. Fails if they are too few.
    fn signers(&self, root: &Root, role: RoleType) -> anyhow::Result<Vec<(String, Ed25519KeyPair)>> {
        let role_keys = root.roles.get(&role).with_context(|| format!("the root has no role {role}"))?;
        let mut signers = Vec::new();
        for id in role_keys.keyids.iter().map(|id| hex::encode(&**id)) {
            let path = self.path(role, &id);
            if path.exists() {
                let pair = Ed25519KeyPair::from_pkcs8(&fs::read(&path)?);
                signers.push((id, pair.with_context(|| format!("parse {}", path.display()))?));
            }
        }
        let (found, needed) = (signers.len() as u64, role_keys.threshold.get());
        ensure!(found >= needed, "{} has {found} of the {needed} {role} keys that must sign", self.dir.display());
        Ok(signers)
    }

    fn path(&self, role: RoleType, id: &str) -> PathBuf {
        let subdir = if role == RoleType::Root { "offline" } else { "online" };
        self.dir.join(subdir).join(format!("{role}-{id}.der"))
    }
}

/// Returns the time of signing. `SOURCE_DATE_EPOCH` fixes it, which makes the output reproducible.
pub(crate) fn now() -> DateTime<Utc> {
    let fixed =
        std::env::var("SOURCE_DATE_EPOCH").ok().and_then(|text| DateTime::from_timestamp(text.parse().ok()?, 0));
    fixed.unwrap_or_else(Utc::now)
}

/// Returns the fields that all metadata has.
pub(crate) fn header<T: Role>(version: u64, days: u16) -> Value {
    let expires = (now() + Days::new(days.into())).to_rfc3339_opts(SecondsFormat::Secs, true);
    json!({"_type": T::TYPE, "spec_version": "1.0.31", "version": version, "expires": expires})
}

/// Writes `Value`s, whose keys are sorted: the types of `tough` would give another order each time.
fn sign_with<T: Role + DeserializeOwned>(
    metadata: Value,
    signers: &[(String, Ed25519KeyPair)],
) -> anyhow::Result<Vec<u8>> {
    let canonical = serde_json::from_str::<T>(&metadata.to_string())?.canonical_form()?;
    let sign = |pair| hex::encode(Ed25519KeyPair::sign(pair, &canonical));
    let signatures: Vec<_> = signers.iter().map(|(id, pair)| json!({"keyid": id, "sig": sign(pair)})).collect();
    Ok(serde_json::to_vec(&json!({"signed": metadata, "signatures": signatures}))?)
}
