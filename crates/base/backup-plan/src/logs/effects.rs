//! Everything that the plan of logs asks of the world.

use std::collections::BTreeSet;
use std::io::Result;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use flynn_types::backup::LogMark;
use uuid::Uuid;

use super::record::{Addition, Archived};
use crate::Clock;

/// The records in the controller's database, and the objects in the bucket.
#[async_trait]
pub trait Archive: Clock {
    fn random_id(&self) -> Uuid;

    /// Returns the end of the ids of this cluster's backups.
    async fn writer(&self) -> Result<String>;

    /// Returns the record with the latest time, and among those the one with the highest position.
    async fn newest(&self, instance: &str, is_base: bool) -> Result<Option<Archived>>;

    async fn records(&self, instance: &str) -> Result<Vec<Archived>>;

    /// Checks [`Addition::fits`] and adds the record in one transaction. A piece that exists only gets the later time.
    ///
    /// Returns `false` if the addition does not fit.
    async fn add(&self, addition: &Addition) -> Result<bool>;

    async fn forget(&self, id: Uuid) -> Result<()>;

    async fn set_usable_until(&self, id: Uuid, time: Option<DateTime<Utc>>) -> Result<()>;

    /// Returns whether the log since a base copy is larger than that copy.
    async fn is_outgrown(&self, base: &Archived) -> Result<bool>;

    async fn list_objects(&self, folder: &str) -> Result<BTreeSet<String>>;

    /// Succeeds if there is no such object.
    async fn delete_object(&self, name: &str) -> Result<()>;
}

/// The database servers. `flynn_sirenia::log_archive` has the meaning of their answers.
#[async_trait]
pub trait Servers {
    /// One peer, whose requests fail once it is no longer the primary.
    type Primary: Send + Sync;

    /// Returns whether a read of log that the server drops meanwhile yields other data instead of an error.
    fn overwrites_dropped_log(&self, instance: &str) -> bool;

    async fn primary(&self, instance: &str) -> Result<Self::Primary>;

    async fn mark(&self, primary: &Self::Primary) -> Result<LogMark>;

    async fn continues(&self, primary: &Self::Primary, last: &Archived) -> Result<bool>;

    async fn piece_end(&self, primary: &Self::Primary, start: u64, end: u64) -> Result<u64>;

    /// Copies the log from `start` on into the piece's object. Returns the size before compression.
    async fn upload_piece(&self, primary: &Self::Primary, start: u64, piece: &Archived) -> Result<u64>;

    /// Returns the size before compression.
    async fn upload_base(&self, primary: &Self::Primary, base: &Archived) -> Result<u64>;

    /// Asks all peers to keep the log after a position, or none. A peer that misses the request gets the next one.
    async fn hold_log(&self, instance: &str, position: Option<u64>);
}
