//! The files in the host's state directory.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use flynn_durable::AtomicFile;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::warn;

use crate::MembershipError;
use crate::rotation::Rotation;
use crate::secret::ClusterSecret;
use crate::state::Cache;

const SECRET: &str = "cluster-secret.json";
const CACHE: &str = "members.json";
const ROTATION: &str = "cluster-secret-rotation.json";
/// A host that leaves its cluster deletes these.
pub const FILES: [&str; 3] = [SECRET, CACHE, ROTATION];

/// Whether the host with this state directory has joined a cluster that has a secret.
pub fn has_secret(dir: &Path) -> bool {
    dir.join(SECRET).exists()
}

/// A damaged secret is an error, because the database cannot be read without it. The cluster fills the cache again.
pub(crate) fn load(dir: &Path) -> Result<(Option<ClusterSecret>, Cache), MembershipError> {
    let path = dir.join(SECRET);
    let secret = read(&path).map_err(|source| MembershipError::Read { path, source })?;
    let cache = read(&dir.join(CACHE)).inspect_err(|err| warn!(%err, file = CACHE, "ignoring an unreadable file"));
    Ok((secret, cache.ok().flatten().unwrap_or_default()))
}

pub(crate) fn load_rotation(dir: &Path) -> Result<Rotation, MembershipError> {
    let path = dir.join(ROTATION);
    Ok(read(&path).map_err(|source| MembershipError::Read { path, source })?.unwrap_or_default())
}

pub(crate) async fn save_rotation(dir: &Path, rotation: &Rotation) -> Result<(), MembershipError> {
    write(dir.join(ROTATION), rotation).await
}

pub(crate) async fn save_secret(dir: &Path, secret: &ClusterSecret) -> Result<(), MembershipError> {
    write(dir.join(SECRET), secret).await
}

pub(crate) async fn save_cache(dir: &Path, cache: &Cache) -> Result<(), MembershipError> {
    write(dir.join(CACHE), cache).await
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match std::fs::read(path) {
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(None),
        json => Ok(Some(serde_json::from_slice(&json?)?)),
    }
}

async fn write(path: PathBuf, value: &impl Serialize) -> Result<(), MembershipError> {
    let (target, json) = (path.clone(), serde_json::to_vec_pretty(value));
    let written = flynn_tasks::blocking(move || AtomicFile::new(&target).private().write(json?)).await;
    written.flatten().map_err(|source| MembershipError::Write { path, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_damaged_secret_is_named_and_never_replaced() {
        let (dir, secret) = (tempfile::tempdir().unwrap(), ClusterSecret::generate());
        assert!(load(dir.path()).unwrap().0.is_none());
        save_secret(dir.path(), &secret).await.unwrap();
        std::fs::write(dir.path().join(CACHE), "{").unwrap();
        assert!(load(dir.path()).unwrap() == (Some(secret), Cache::default()));
        std::fs::write(dir.path().join(SECRET), "\"12\"").unwrap();
        assert!(load(dir.path()).err().unwrap().to_string().contains(SECRET));
    }
}
