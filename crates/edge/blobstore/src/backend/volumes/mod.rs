//! Contents as files on volumes of hosts: each on two hosts, where there are two, before an upload is acknowledged.
//!
//! Every instance of the blob store has a volume ([`own`]) and is known by it, whatever its address. The database says which
//! volumes there are and what each has ([`rows`]). Instances write to each other's volumes and read from them ([`peer`],
//! [`answer`]); each removes and restores only what is on its own ([`upkeep`]).
//!
//! **Invariant:** a copy has its row before its file is created, and until the file is gone. **Invariant:** a row says `whole`
//! only when the file is on the disk, and synced.

pub(crate) mod answer;
mod own;
pub(crate) mod peer;
mod place;
pub(crate) mod rows;
mod upkeep;
mod writing;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use sqlx::PgPool;
use uuid::Uuid;

use self::own::Own;
use self::peer::Peers;
pub(crate) use self::place::NoPlace;
pub(crate) use self::writing::Writing;
use super::settings::{ParameterReader, SettingsError};
use super::{PIECE, Reading};
use crate::digest::Hash;
use crate::error::Error;
use crate::incoming::Measure;

/// Seconds after which a host that is away is given up, when nothing else is set: longer than a restart or an update takes.
const LOST_AFTER: u64 = 900;

/// What an operator sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// Where the volume of each instance is.
    pub(crate) path: PathBuf,
    /// A host that has been away for this long does not count any more: its contents are copied to others.
    pub(crate) lost_after: Duration,
}

impl Options {
    pub(crate) fn read(said: &ParameterReader<'_>) -> Result<Self, SettingsError> {
        Ok(Self { path: said.path()?, lost_after: said.seconds("lost_after", LOST_AFTER)? })
    }
}

/// Where an instance is.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    /// `None` without a platform: then each volume counts as a host of its own.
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
    /// Of the backend.
    name: String,
    options: Options,
    pool: PgPool,
    peers: Peers,
    /// The volume of this instance; commands of operators have none.
    own: OnceLock<Own>,
}

impl Volumes {
    pub(crate) fn new(name: &str, options: &Options, pool: &PgPool) -> Self {
        let (name, options, pool) = (name.to_owned(), options.clone(), pool.clone());
        Self { shared: Arc::new(Shared { name, options, pool, peers: Peers::new(), own: OnceLock::new() }) }
    }

    /// Takes part with the volume of this instance. The database is up to date.
    pub(crate) async fn join(&self, member: &Member) -> io::Result<()> {
        let own = Own::open(&self.shared.options.path, member.host.as_deref(), &member.address).await?;
        self.register(&own).await?;
        tracing::info!(volume = %own.id, host = own.host, address = own.address, "the volume is in use");
        let _ = self.shared.own.set(own); // an instance joins once
        Ok(())
    }

    /// Of the backend.
    pub(crate) fn name(&self) -> &str {
        &self.shared.name
    }

    fn own_id(&self) -> Option<Uuid> {
        self.shared.own.get().map(|own| own.id)
    }

    /// Opens a content on this instance's volume, or on that of a peer.
    pub(crate) async fn read(&self, object: Uuid) -> Result<Reading, Error> {
        if let Some(own) = self.shared.own.get()
            && let Ok(reading) = own.files.read(object).await
        {
            return Ok(Reading::Local(reading));
        }
        let holders = self.holders(object).await?;
        Ok(Reading::Peer(Box::new(self.shared.peers.read(object, holders).await?)))
    }

    /// Other volumes that have a content.
    async fn holders(&self, object: Uuid) -> Result<Vec<rows::Volume>, Error> {
        let mut connection = flynn_database::acquire(&self.shared.pool).await?;
        let mut holders = rows::holders(&mut connection, object, &rows::READABLE).await?;
        holders.retain(|volume| Some(volume.id) != self.own_id());
        Ok(holders)
    }

    /// A second content with the bytes of `object`.
    pub(crate) async fn copy(&self, object: Uuid, copy: Uuid, size: u64) -> Result<(), Error> {
        let (mut reading, mut writing) = (self.read(object).await?, self.create(copy, size).await?);
        let mut offset = 0;
        loop {
            let piece = reading.read(offset, PIECE).await?;
            if piece.is_empty() {
                return writing.finish().await;
            }
            offset += piece.len() as u64;
            writing.write(piece).await?;
        }
    }

    /// Gives a content up. Other instances remove their files soon.
    pub(crate) async fn remove(&self, object: Uuid) -> Result<(), Error> {
        rows::remove(&self.shared.pool, object).await?;
        match self.shared.own.get() {
            Some(own) => self.sweep(own).await,
            None => Ok(()),
        }
    }

    /// Gets a content from other volumes onto this instance's own. Returns its size. Fails when it is not what was recorded.
    async fn restore(&self, own: &Own, object: Uuid, recorded: Option<&rows::Recorded>) -> Result<u64, Error> {
        let holders = self.holders(object).await?;
        let mut reading = self.shared.peers.read(object, holders).await?;
        let mut writing = own.files.create(object).await?;
        let mut measure = Measure::new(recorded.map_or(Hash::Sha256, rows::Recorded::hash));
        loop {
            let piece: Bytes = reading.read(measure.size(), PIECE).await?;
            if piece.is_empty() {
                break;
            }
            measure = hashed(measure, piece.clone()).await?;
            writing.write(piece).await?;
        }
        let size = measure.size();
        if recorded.is_some_and(|recorded| !recorded.is(&measure.end())) {
            return Err(Error::Damaged { name: object.to_string() });
        }
        writing.finish().await?;
        Ok(size)
    }
}

/// Hashes a piece by another thread: it takes a while.
pub(crate) async fn hashed(mut measure: Measure, piece: Bytes) -> Result<Measure, Error> {
    let hashing = tokio::task::spawn_blocking(move || {
        measure.add(&piece);
        measure
    });
    hashing.await.map_err(Error::Measure)
}
