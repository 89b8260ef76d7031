//! Everything that the plan of copies asks of the world.

use std::collections::BTreeSet;
use std::io::Result;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use flynn_backup::complete::ListedItem;
use flynn_types::backup::{
    BackupOptions, BackupSettings, BackupState, Contents, CopyState, Destination, SavedDatabase, StoredBackup,
};

use super::interim::InterimCopy;
use super::record::{BackupLocation, FileName, Record, StoredCopy};
use crate::Clock;

/// One backup or interim copy that is being made.
pub struct Run {
    pub backup: StoredBackup,
    pub options: BackupOptions,
    pub place: BackupLocation,
    /// No file of this backup is larger.
    pub expected_bytes: u64,
}

impl Run {
    pub fn name_of<'a>(&'a self, item: &'a ListedItem) -> FileName<'a> {
        FileName::of_copy(&self.backup.id, &item.id)
    }
}

/// How much effort a copy is worth.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Precision {
    /// PostgreSQL counts its rows for the proof, and a volume fails unless all its files are from one moment.
    Exact,
    BestEffort,
}

pub enum Verdict {
    Good,
    /// The copy itself is damaged, or does not restore.
    Bad(String),
    /// The cluster could not try the copy, which may be fine.
    Untested(String),
}

pub trait Cluster: Clock + Records + Places + Items {}

impl<T: Clock + Records + Places + Items> Cluster for T {}

/// The controller's tables.
#[async_trait]
pub trait Records {
    async fn settings(&self) -> Result<BackupSettings>;

    /// Returns `None` if backups are off.
    async fn next_scheduled_time(&self) -> Result<Option<DateTime<Utc>>>;

    /// Times of the schedule that have passed are over, also those that came during a long backup.
    async fn advance_schedule(&self) -> Result<()>;

    /// Newest first.
    async fn backups(&self) -> Result<Vec<Record>>;

    /// Adds a waiting backup, or joins the one that waits already.
    async fn request_backup(&self) -> Result<Record>;

    /// Returns `false` and changes nothing if the backup has a final state, or if somebody else has begun to write it.
    async fn set_backup_state(&self, id: &str, state: BackupState, error: &str) -> Result<bool>;

    async fn add_left_out(&self, backup: &str, text: &str) -> Result<()>;

    /// Returns the copies of all backups, newest first.
    async fn copies(&self) -> Result<Vec<StoredCopy>>;

    async fn begin_copy(&self, run: &Run, item: &ListedItem) -> Result<()>;

    /// Changes nothing once the copy has a result, which the successor of a deposed controller may have recorded.
    async fn set_copy_state(&self, name: FileName<'_>, state: CopyState, error: &str) -> Result<()>;

    /// Records this error for every copy that has no result yet. Complete copies stay usable.
    async fn end_unfinished_copies(&self, error: &str) -> Result<()>;

    /// Returns whether a backup has a copy that is not good, although the item's copy before it was.
    async fn has_new_failure(&self, backup: &str) -> Result<bool>;

    /// Records which items still exist.
    async fn note_present(&self, items: &[&str]) -> Result<()>;

    async fn set_missing(&self, name: FileName<'_>, is_missing: bool) -> Result<()>;

    async fn set_place(&self, name: FileName<'_>, place: Option<&BackupLocation>) -> Result<()>;

    async fn delete_record(&self, name: FileName<'_>) -> Result<()>;

    /// Returns those of this cluster, newest first.
    async fn interim_copies(&self) -> Result<Vec<InterimCopy>>;

    /// Returns the time of the first deployment, new resource or new volume after a time.
    async fn first_change_after(&self, time: DateTime<Utc>) -> Result<Option<DateTime<Utc>>>;

    /// Returns the items that may have replaced one of these.
    async fn successors(&self, items: &BTreeSet<String>) -> Result<Vec<String>>;

    async fn begin_interim_copy(&self, copy: &InterimCopy) -> Result<()>;

    /// An empty error makes the copy good.
    async fn end_interim_copy(&self, id: &str, error: &str) -> Result<()>;

    async fn delete_interim_copy(&self, id: &str) -> Result<()>;
}

/// The buckets and hosts that keep the files. Deleting a file that does not exist succeeds.
#[async_trait]
pub trait Places {
    /// Returns the host with the most room.
    async fn choose_host(&self) -> Result<String>;

    /// Returns whether it is worth sending more files here.
    async fn takes_files(&self, place: &BackupLocation) -> bool;

    /// Fails if the place does not answer.
    async fn has_file(&self, copy: &StoredCopy) -> Result<bool>;

    /// Returns the names of all objects of backups and copies.
    async fn list_objects(&self, destination: &Destination) -> Result<BTreeSet<String>>;

    async fn write_mark(&self, destination: &Destination, name: &str) -> Result<()>;

    async fn delete_object(&self, destination: &Destination, name: &str) -> Result<()>;

    async fn delete_on_host(&self, host: &str, name: FileName<'_>) -> Result<()>;

    /// Removes the data of copies that share a repository of restic, and the repository unless one of `all` copies needs it.
    async fn forget_snapshots(&self, removed: &[&StoredCopy], all: &[StoredCopy]) -> Result<()>;
}

/// The data: reading it, storing it at the place of a run, and trying it out.
#[async_trait]
pub trait Items {
    type Item: AsRef<ListedItem> + Send + Sync;
    /// The state that the attempts to write one copy share.
    type Writer: Send;
    /// The scratch servers that the proofs of one run share.
    type Prover: Send;

    async fn items(&self) -> Result<Vec<Self::Item>>;

    /// Returns the ids of [`Self::items`].
    async fn present_items(&self) -> Result<BTreeSet<String>>;

    /// Returns whether the item has been deleted since its listing.
    async fn was_deleted(&self, item: &ListedItem) -> Result<bool>;

    /// Estimates the size of any file from above.
    async fn expected_bytes(&self) -> Result<u64>;

    /// Returns the room that the item's files take, if the item is a large volume.
    async fn size_if_large(&self, run: &Run, item: &Self::Item) -> Result<Option<u64>>;

    /// Stores the archive, and records its size and contents.
    async fn write_platform(&self, run: &Run) -> Result<Contents>;

    async fn prove_platform(&self, run: &Run, contents: &Contents) -> Result<()>;

    /// Fails if the item's data is not worth saving.
    async fn writer(&self, run: &Run, item: &Self::Item, large_bytes: Option<u64>) -> Result<Self::Writer>;

    /// Stores the copy's file, and records its size and contents.
    async fn write_copy(
        &self,
        run: &Run,
        item: &Self::Item,
        writer: &mut Self::Writer,
        precision: Precision,
    ) -> Result<Contents>;

    fn prover(&self, databases: Vec<SavedDatabase>) -> Self::Prover;

    async fn prove_copy(&self, run: &Run, item: &ListedItem, prover: &mut Self::Prover) -> Verdict;

    async fn remove_scratch(&self, prover: &mut Self::Prover) -> Result<()>;
}
