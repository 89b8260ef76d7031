//! Verifies the metadata of a repository, and reads its small files.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use aws_lc_rs::digest::{Digest, SHA256, digest};
use flynn_types::error::with_causes;
use flynn_types::id::is_path_safe;
use parking_lot::Mutex;
use tough::error::Error as TufError;
use tough::{RepositoryLoader, TargetName, Transport, TransportError, TransportErrorKind, TransportStream};
use url::Url;

use crate::manifest::{channel_target, manifest_target};
use crate::{Manifest, ReleaseError, Source, Trust, Version};

/// Limits metadata, manifests and channels. A release adds about 5 KB to the largest of them.
const MAX_SMALL_FILE_SIZE: usize = 10 << 20;
const TIMESTAMP: &str = "timestamp.json";

/// A repository whose metadata is verified.
#[derive(Debug)]
pub struct Repository {
    pub(crate) source: Source,
    tuf: tough::Repository,
    metadata: BTreeMap<String, Vec<u8>>,
}

/// The signed description of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub name: String,
    pub length: u64,
    /// In hexadecimal.
    pub sha256: String,
}

impl Target {
    /// Returns the file's path in a repository. It has the hash, so a mirror never overwrites a file.
    pub fn path(&self) -> String {
        format!("targets/{}.{}", self.sha256, self.name)
    }
}

/// Lets `tough` read a source, and keeps the results.
#[derive(Clone, Debug)]
struct RecordingTransport {
    source: Source,
    recording: Arc<Mutex<Recording>>,
}

#[derive(Debug, Default)]
struct Recording {
    files: BTreeMap<String, Vec<u8>>,
    /// The first failure, except for the missing root that ends the chain of roots.
    failure: Option<ReleaseError>,
}

#[async_trait]
impl Transport for RecordingTransport {
    async fn fetch(&self, url: Url) -> Result<TransportStream, TransportError> {
        let name = url.path().trim_start_matches('/');
        match self.source.read(name, MAX_SMALL_FILE_SIZE).await {
            Ok(content) => {
                self.recording.lock().files.insert(name.to_owned(), content.clone());
                Ok(Box::pin(futures_util::stream::iter([Ok(content.into())])))
            }
            Err(err) => {
                if err.kind() != io::ErrorKind::NotFound || !name.ends_with(".root.json") {
                    self.recording.lock().failure.get_or_insert(self.source.error(name, err));
                }
                Err(TransportError::new(TransportErrorKind::Other, url))
            }
        }
    }
}

impl Repository {
    /// Verifies the source's metadata, and remembers it in the database of `trust`.
    pub async fn open(source: Source, trust: &Trust) -> Result<Self, ReleaseError> {
        let mut state = trust.load()?;
        // `tough` writes its files in place, also when it refuses a repository, so it gets a copy.
        let failed = ReleaseError::file("write to", &std::env::temp_dir());
        let copy = tempfile::tempdir().map_err(&failed)?;
        for (name, content) in [(TIMESTAMP, &state.timestamp), ("snapshot.json", &state.snapshot)] {
            std::fs::write(copy.path().join(name), content).map_err(&failed)?;
        }
        let transport = RecordingTransport { source: source.clone(), recording: Arc::default() };
        let base = Url::parse("file:///").expect("a valid URL");
        let loader = RepositoryLoader::new(&state.root, base.clone(), base);
        let loaded = loader.transport(transport.clone()).datastore(copy.path()).load().await;
        let Recording { files: metadata, failure } = std::mem::take(&mut *transport.recording.lock());
        // `tough` takes any failure to fetch the next root for the end of the chain.
        if let Some(failure) = failure {
            return Err(failure);
        }
        let tuf =
            loaded.map_err(|err| ReleaseError::Untrusted { origin: source.to_string(), reason: explain(&err) })?;

        let root = format!("{}.root.json", tuf.root().signed.version);
        let snapshot = format!("{}.snapshot.json", tuf.snapshot().signed.version);
        for (stored, name) in
            [(&mut state.root, &*root), (&mut state.timestamp, TIMESTAMP), (&mut state.snapshot, &snapshot)]
        {
            if let Some(content) = metadata.get(name) {
                *stored = String::from_utf8_lossy(content).into_owned();
            }
        }
        let mut repository = Self { source, tuf, metadata };
        if !repository.tuf.root().signed.consistent_snapshot {
            let reason = "its root does not set consistent_snapshot".to_owned();
            return Err(ReleaseError::Untrusted { origin: repository.source.to_string(), reason });
        }
        repository.metadata.insert(root, state.root.clone().into_bytes());
        trust.save(&state)?;
        Ok(repository)
    }

    /// Returns the verified metadata files, in the order in which a mirror must store them.
    pub fn metadata(&self) -> impl Iterator<Item = (&str, &[u8])> {
        // All other names begin with a digit, so the timestamp comes last.
        self.metadata.iter().map(|(name, content)| (name.as_str(), content.as_slice()))
    }

    pub fn source(&self) -> &Source {
        &self.source
    }

    /// Looks up a file, also in delegated roles.
    pub fn target(&self, name: &str) -> Result<Target, ReleaseError> {
        let target = TargetName::new(name).ok().filter(|_| is_path_safe(name));
        let target = target.and_then(|name| self.tuf.targets().signed.find_target(&name, false).ok());
        let target = target.ok_or_else(|| self.missing(format!("file {name:?}")))?;
        Ok(Target { name: name.to_owned(), length: target.length, sha256: hex::encode(&*target.hashes.sha256) })
    }

    /// Returns the current version of a channel.
    pub async fn channel(&self, channel: &str) -> Result<Version, ReleaseError> {
        let target = self.target(&channel_target(channel)).map_err(|_| self.missing(format!("channel {channel:?}")))?;
        let content = self.read(&target).await?;
        String::from_utf8_lossy(&content).trim().parse().map_err(|err| corrupt(&self.source, &target, err))
    }

    /// Returns the description of a version's manifest. The error lists the newest versions.
    pub fn manifest_target(&self, version: Version) -> Result<Target, ReleaseError> {
        self.target(&manifest_target(version)).map_err(|_| {
            let names = self.tuf.all_targets().map(|(name, _)| name.raw());
            let versions = names.filter_map(|name| name.strip_prefix("release-")?.strip_suffix(".json")?.parse().ok());
            let mut versions: Vec<Version> = versions.collect();
            versions.sort();
            let newest: Vec<_> = versions.iter().rev().take(5).map(Version::to_string).collect();
            self.missing(format!("version {version}; its newest are: {}", newest.join(", ")))
        })
    }

    /// Parses the verified content of a manifest.
    pub fn parse_manifest(&self, version: Version, content: &[u8]) -> Result<Manifest, ReleaseError> {
        let target = self.manifest_target(version)?;
        let manifest: Manifest = serde_json::from_slice(content).map_err(|err| corrupt(&self.source, &target, err))?;
        if manifest.version != version || !manifest.images.keys().all(|name| is_path_safe(name)) {
            return Err(corrupt(&self.source, &target, "it has another version, or an invalid image name"));
        }
        Ok(manifest)
    }

    async fn read(&self, target: &Target) -> Result<Vec<u8>, ReleaseError> {
        let content = self.source.read(&target.path(), MAX_SMALL_FILE_SIZE).await;
        let content = content.map_err(|err| self.source.error(&target.name, err))?;
        check(&self.source, target, content.len() as u64, digest(&SHA256, &content))?;
        Ok(content)
    }

    fn missing(&self, what: String) -> ReleaseError {
        ReleaseError::Missing { origin: self.source.to_string(), what }
    }
}

/// Compares the received bytes with their signed description.
pub(crate) fn check(source: &Source, target: &Target, length: u64, hash: Digest) -> Result<(), ReleaseError> {
    if length != target.length {
        let comparison = if length < target.length { "shorter" } else { "longer" };
        return Err(corrupt(source, target, format!("it is {comparison} than the signed {} bytes", target.length)));
    }
    if hex::encode(hash) != target.sha256 {
        return Err(corrupt(source, target, "its hash differs from the signed one"));
    }
    Ok(())
}

fn corrupt(source: &Source, target: &Target, reason: impl ToString) -> ReleaseError {
    ReleaseError::Corrupt { origin: source.to_string(), name: target.name.clone(), reason: reason.to_string() }
}

/// Words the usual refusals for operators.
fn explain(err: &TufError) -> String {
    match err {
        TufError::ExpiredMetadata { role, .. } => {
            format!(
                "its {role} metadata has expired: check this machine's clock, or get a newer copy (flynn-publish bundle)"
            )
        }
        TufError::OlderMetadata { .. }
        | TufError::OlderSnapshotInTimestamp { .. }
        | TufError::SnapshotRoleRollback { .. } => {
            "it is older than one that this machine has seen: get a newer copy (flynn-publish bundle)".to_owned()
        }
        TufError::VerifyMetadata { role, .. } => format!("its {role} metadata is not signed by enough trusted keys"),
        TufError::ParseTrustedMetadata { .. } | TufError::VerifyTrustedMetadata { .. } => {
            "the root keys are not a signed root.json".to_owned()
        }
        // These repeat their causes in their own text.
        TufError::Transport { .. } | TufError::ParseMetadata { .. } => err.to_string(),
        _ => with_causes(err),
    }
}
