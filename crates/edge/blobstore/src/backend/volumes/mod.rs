//! Replicates blobs across host volumes. An upload is acknowledged once two hosts have it, if the cluster has two.
//!
//! Every instance of the blob store has a volume ([`local_volume`]) and is identified by it, not by its address. The
//! database lists the volumes and their replicas ([`rows`]). Instances read and write each other's volumes ([`peer`],
//! [`peer_api`]), but each removes and repairs replicas only on its own ([`maintenance`]).
//!
//! **Invariant:** a copy has its row before its file is created, and until the file is gone.
//! **Invariant:** a row says `whole` only when the file is on the disk, and synced.

mod local_volume;
mod maintenance;
pub(crate) mod peer;
pub(crate) mod peer_api;
mod placement;
pub(crate) mod rows;
mod writer;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use sqlx::PgPool;
use uuid::Uuid;

use self::local_volume::LocalVolume;
use self::peer::Peers;
pub(crate) use self::placement::PlacementError;
pub(crate) use self::writer::Writer;
use super::settings::{ParameterReader, SettingsError};
use super::{CHUNK_SIZE, Reader};
use crate::digest::HashAlgorithm;
use crate::error::Error;
use crate::incoming::Hasher;

/// Seconds until an unreachable host is marked as lost: longer than a restart or an update takes.
const DEFAULT_LOST_AFTER_SECS: u64 = 900;

/// The operator's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// Where the volume of each instance is.
    pub(crate) path: PathBuf,
    /// A host that is unreachable for this long is marked as lost, and its blobs are replicated to other hosts.
    pub(crate) lost_after: Duration,
}

impl Options {
    pub(crate) fn read(parameters: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        Ok(Self { path: parameters.path()?, lost_after: parameters.seconds("lost_after", DEFAULT_LOST_AFTER_SECS)? })
    }
}

/// Where an instance is.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    /// `None` outside of a cluster: each volume then counts as a separate host.
    pub(crate) host: Option<String>,
    /// Where its peers reach it.
    pub(crate) address: String,
}

/// The volumes of all instances. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Volumes {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// The backend's name.
    name: String,
    options: Options,
    pool: PgPool,
    peers: Peers,
    /// The volume of this instance; commands of operators have none.
    own: OnceLock<LocalVolume>,
}

impl Volumes {
    pub(crate) fn new(name: &str, options: &Options, pool: &PgPool) -> Self {
        let name = name.to_owned();
        let options = options.clone();
        let pool = pool.clone();
        Self { shared: Arc::new(Shared { name, options, pool, peers: Peers::new(), own: OnceLock::new() }) }
    }

    /// Opens and registers this instance's volume. The schema must be up to date.
    pub(crate) async fn join(&self, member: &Member) -> io::Result<()> {
        let own = LocalVolume::open(&self.shared.options.path, member.host.as_deref(), &member.address).await?;
        self.register(&own).await?;
        tracing::info!(volume = %own.id, host = own.host, address = own.address, "the volume is in use");
        let _ = self.shared.own.set(own); // an instance joins once
        Ok(())
    }

    /// Returns the backend's name.
    pub(crate) fn name(&self) -> &str {
        &self.shared.name
    }

    fn own_id(&self) -> Option<Uuid> {
        self.shared.own.get().map(|own| own.id)
    }

    /// Opens a blob on this instance's volume, or on that of a peer.
    pub(crate) async fn read(&self, object: Uuid) -> Result<Reader, Error> {
        if let Some(own) = self.shared.own.get()
            && let Ok(reader) = own.files.read(object).await
        {
            return Ok(Reader::Local(reader));
        }
        let holders = self.holders(object).await?;
        Ok(Reader::Peer(Box::new(self.shared.peers.read(object, holders).await?)))
    }

    /// Returns the other volumes that have a blob.
    async fn holders(&self, object: Uuid) -> Result<Vec<rows::Volume>, Error> {
        let mut connection = flynn_database::acquire(&self.shared.pool).await?;
        let mut holders = rows::holders(&mut connection, object, &rows::READABLE).await?;
        holders.retain(|volume| Some(volume.id) != self.own_id());
        Ok(holders)
    }

    /// Copies `object` to the new id `copy`.
    pub(crate) async fn copy(&self, object: Uuid, copy: Uuid, size: u64) -> Result<(), Error> {
        let mut reader = self.read(object).await?;
        let mut writer = self.create(copy, size).await?;
        let mut offset = 0;
        loop {
            let chunk = reader.read(offset, CHUNK_SIZE).await?;
            if chunk.is_empty() {
                return writer.finish().await;
            }
            offset += chunk.len() as u64;
            writer.write(chunk).await?;
        }
    }

    /// Marks a blob as removed and deletes the local replica. Peers delete theirs soon after.
    pub(crate) async fn remove(&self, object: Uuid) -> Result<(), Error> {
        rows::remove(&self.shared.pool, object).await?;
        match self.shared.own.get() {
            Some(own) => self.sweep(own).await,
            None => Ok(()),
        }
    }

    /// Copies a blob from peers to this instance's volume and returns its size. Fails if it does not match `recorded`.
    async fn restore(
        &self,
        own: &LocalVolume,
        object: Uuid,
        recorded: Option<&rows::RecordedChecksum>,
    ) -> Result<u64, Error> {
        let holders = self.holders(object).await?;
        let mut reader = self.shared.peers.read(object, holders).await?;
        let mut writer = own.files.create(object).await?;
        let mut hasher = Hasher::new(recorded.map_or(HashAlgorithm::Sha256, rows::RecordedChecksum::hash));
        loop {
            let chunk: Bytes = reader.read(hasher.size(), CHUNK_SIZE).await?;
            if chunk.is_empty() {
                break;
            }
            hasher = hash_chunk(hasher, chunk.clone()).await?;
            writer.write(chunk).await?;
        }
        let size = hasher.size();
        if recorded.is_some_and(|recorded| !recorded.matches(&hasher.finish())) {
            return Err(Error::Damaged { name: object.to_string() });
        }
        writer.finish().await?;
        Ok(size)
    }
}

/// Hashes a chunk on the blocking pool, because hashing is slow.
pub(crate) async fn hash_chunk(mut hasher: Hasher, chunk: Bytes) -> Result<Hasher, Error> {
    let hashing = flynn_tasks::blocking(move || {
        hasher.add(&chunk);
        hasher
    });
    hashing.await.map_err(Error::Task)
}
