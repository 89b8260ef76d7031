//! The effects of copies. Those on the tables do what the controller's SQL does.

use std::collections::BTreeSet;
use std::io::{Error, Result};

use async_trait::async_trait;
use chrono::{DateTime, DurationRound as _, TimeDelta, Utc};
use flynn_backup::complete::ListedItem;
use flynn_backup_plan::copies::interim::InterimCopy;
use flynn_backup_plan::copies::{
    BackupLocation, FileName, INTERRUPTED, Items, MISSING, NO_ROOM, Places, Precision, Record, Records, Run,
    StoredCopy, Verdict,
};
use flynn_types::backup::{
    BackupCopy, BackupOptions, BackupSettings, BackupState, Contents, CopyState, Destination, SavedDatabase,
};
use rand::RngExt as _;

use super::invariants;
use super::state::{File, FileKey, Health, PLATFORM, key_of};
use crate::controller::Controller;
use crate::world::{Mutation, Part, World};

fn owned(name: FileName<'_>) -> (String, Option<String>) {
    (name.backup.to_owned(), name.item.map(str::to_owned))
}

fn has_no_result(copy: &BackupCopy) -> bool {
    matches!(copy.state, CopyState::Writing | CopyState::Stored) && copy.error.is_empty()
}

fn store(world: &mut World, key: FileKey, file: File) -> Result<()> {
    if world.are_disks_full() && !key.0.contains("://") {
        return Err(Error::other(NO_ROOM));
    }
    world.note(format!("{key:?} is stored as {file:?}"));
    invariants::note_known_garbage(world, &key);
    world.copies.lost.remove(&key.1);
    world.copies.written.insert(key.1.clone());
    world.copies.files.insert(key, file);
    invariants::check_bucket(world);
    Ok(())
}

fn delete(world: &mut World, key: &FileKey) -> Result<()> {
    if world.copies.files.contains_key(key) {
        world.note(format!("{key:?} is deleted"));
        invariants::check_deletion(world, key);
        world.copies.files.remove(key);
        invariants::check_bucket(world);
    }
    Ok(())
}

#[async_trait]
impl Records for Controller {
    async fn settings(&self) -> Result<BackupSettings> {
        self.query(|world| world.copies.settings.clone()).await
    }

    /// The backups run at midnight.
    async fn next_scheduled_time(&self) -> Result<Option<DateTime<Utc>>> {
        let after = self.query(|world| world.copies.scheduled_after).await?;
        Ok(Some(after.duration_trunc(TimeDelta::days(1)).unwrap() + TimeDelta::days(1)))
    }

    async fn advance_schedule(&self) -> Result<()> {
        self.query(|world| world.copies.scheduled_after = world.now).await
    }

    async fn backups(&self) -> Result<Vec<Record>> {
        self.query(|world| world.copies.list_backups()).await
    }

    async fn request_backup(&self) -> Result<Record> {
        self.query(|world| world.copies.request_backup(world.now, BackupOptions::default())).await
    }

    async fn set_backup_state(&self, id: &str, state: BackupState, error: &str) -> Result<bool> {
        let (id, mut error) = (id.to_owned(), error.to_owned());
        if error == INTERRUPTED && self.has(Mutation::NoWaitForLateFiles) {
            error = "it has failed".to_owned();
        }
        self.query(move |world| {
            let may_begin = state != BackupState::Writing || world.has(Mutation::BackupBeginsTwice);
            let Some(Record { backup, .. }) = world.copies.backup_mut(&id) else { return false };
            if backup.state.is_final() || !(may_begin || backup.state == BackupState::Waiting) {
                return false;
            }

            (backup.state, backup.error) = (state, error.clone());
            world.note(format!("the backup {id} is {state} {error}"));
            if state.is_final() {
                invariants::check_ended_backup(world, &id);
            }
            true
        })
        .await
    }

    async fn add_left_out(&self, _backup: &str, text: &str) -> Result<()> {
        if self.has(Mutation::ItemFailureEndsBackup) {
            return Err(Error::other(text));
        }
        self.query(|_| ()).await
    }

    async fn copies(&self) -> Result<Vec<StoredCopy>> {
        let mut copies = self.query(|world| world.copies.list_copies()).await?;
        if self.has(Mutation::LastGoodCopyExpires) {
            for copy in copies.iter_mut().filter(|copy| copy.summary.state == CopyState::Good) {
                copy.summary.state = CopyState::Stored;
            }
        }
        Ok(copies)
    }

    async fn begin_copy(&self, run: &Run, item: &ListedItem) -> Result<()> {
        let mut summary = BackupCopy::default();
        (summary.backup, summary.created_at) = (run.backup.id.clone(), run.backup.created_at);
        (summary.item, summary.kind, summary.description) = (item.id.clone(), item.kind, item.description.clone());

        let place = (!self.has(Mutation::PlaceRecordedAfterWrite)).then(|| run.place.clone());
        let contents = Contents::default();
        let copy = StoredCopy { summary, contents, place, snapshot: None, has_own_file: true, gone_since: None };
        self.request(Part::Tables, move |world| {
            if world.copies.copy_mut(&copy.summary.backup, &copy.summary.item).is_some() {
                return Err(Error::other("the copy exists"));
            }
            world.copies.copies.insert(0, copy);
            Ok(())
        })
        .await
    }

    async fn set_copy_state(&self, name: FileName<'_>, state: CopyState, error: &str) -> Result<()> {
        let (backup, item, error) = (name.backup.to_owned(), name.item.unwrap().to_owned(), error.to_owned());
        self.query(move |world| {
            let is_forced = world.has(Mutation::FinalStatesChange);
            let Some(copy) = world.copies.copy_mut(&backup, &item) else { return };
            if is_forced || has_no_result(&copy.summary) {
                (copy.summary.state, copy.summary.error) = (state, error.clone());
                let copy = copy.clone();
                world.note(format!("the copy {backup} of {item} is {state} {error}"));
                invariants::check_record(world, &copy);
            }
        })
        .await
    }

    async fn end_unfinished_copies(&self, error: &str) -> Result<()> {
        if self.has(Mutation::InterruptedCopiesStay) {
            return Ok(());
        }
        let error = if self.has(Mutation::NoWaitForLateFiles) { "it has failed" } else { error }.to_owned();
        self.query(move |world| {
            for StoredCopy { summary, .. } in world.copies.copies.iter_mut().filter(|it| has_no_result(&it.summary)) {
                summary.error.clone_from(&error);
                if summary.state == CopyState::Writing {
                    summary.state = CopyState::Failed;
                }
            }
        })
        .await
    }

    async fn has_new_failure(&self, backup: &str) -> Result<bool> {
        let backup = backup.to_owned();
        self.query(move |world| {
            let state = &world.copies;
            let has_error = |copy: &StoredCopy| {
                !copy.summary.error.is_empty() || state.missing.contains(&copy.file_name().in_bucket())
            };
            state.copies.iter().filter(|copy| copy.summary.backup == backup && has_error(copy)).any(|failed| {
                let of_item = state.copies.iter().filter(|copy| copy.summary.item == failed.summary.item);
                let earlier = of_item.filter(|copy| copy.summary.backup < backup);
                !earlier.max_by_key(|copy| &copy.summary.backup).is_some_and(has_error)
            })
        })
        .await
    }

    async fn note_present(&self, items: &[&str]) -> Result<()> {
        let items: Vec<String> = items.iter().map(|id| (*id).to_owned()).collect();
        self.query(move |world| {
            for copy in &mut world.copies.copies {
                copy.gone_since = copy.gone_since.or(Some(world.now)).filter(|_| !items.contains(&copy.summary.item));
            }
        })
        .await
    }

    async fn set_missing(&self, name: FileName<'_>, is_missing: bool) -> Result<()> {
        let ((backup, item), file) = (owned(name), name.in_bucket());
        self.query(move |world| {
            world.note(format!("{file} is missing: {is_missing}"));
            match item {
                _ if world.has(Mutation::NoAudit) => {}
                Some(_) if is_missing => drop(world.copies.missing.insert(file)),
                Some(_) => drop(world.copies.missing.remove(&file)),
                None => world.copies.backup_mut(&backup).into_iter().for_each(|it| it.is_missing = is_missing),
            }
        })
        .await
    }

    async fn set_place(&self, name: FileName<'_>, place: Option<&BackupLocation>) -> Result<()> {
        let ((backup, item), place) = (owned(name), place.cloned());
        self.query(move |world| {
            let column = match item {
                Some(item) => world.copies.copy_mut(&backup, &item).map(|copy| &mut copy.place),
                None => world.copies.backup_mut(&backup).map(|record| &mut record.place),
            };
            if let Some(column) = column {
                *column = place;
            }
        })
        .await
    }

    async fn delete_record(&self, name: FileName<'_>) -> Result<()> {
        let (backup, item) = owned(name);
        self.query(move |world| match item {
            Some(item) => world.copies.copies.retain(|it| it.summary.backup != backup || it.summary.item != item),
            None => world.copies.backups.retain(|it| it.backup.id != backup),
        })
        .await
    }

    async fn interim_copies(&self) -> Result<Vec<InterimCopy>> {
        self.query(|world| world.copies.interim_copies.clone()).await
    }

    async fn first_change_after(&self, time: DateTime<Utc>) -> Result<Option<DateTime<Utc>>> {
        self.query(move |world| world.copies.changes.iter().copied().find(|change| *change > time)).await
    }

    /// Every new database has replaced an earlier one.
    async fn successors(&self, _items: &BTreeSet<String>) -> Result<Vec<String>> {
        let present = self.present_items().await?;
        Ok(present.into_iter().filter(|id| id.starts_with("database")).collect())
    }

    async fn begin_interim_copy(&self, copy: &InterimCopy) -> Result<()> {
        let copy = copy.clone();
        self.request(Part::Tables, move |world| {
            let rows = &mut world.copies.interim_copies;
            if rows.iter().any(|row| row.id == copy.id) {
                return Err(Error::other("the interim copy exists"));
            }
            rows.insert(rows.partition_point(|row| row.created_at > copy.created_at), copy);
            Ok(())
        })
        .await
    }

    async fn end_interim_copy(&self, id: &str, error: &str) -> Result<()> {
        let (id, error) = (id.to_owned(), error.to_owned());
        self.query(move |world| {
            if let Some(row) = world.copies.interim_copies.iter_mut().find(|row| row.id == id) {
                (row.is_good, row.error) = (error.is_empty(), error);
            }
        })
        .await
    }

    async fn delete_interim_copy(&self, id: &str) -> Result<()> {
        let id = id.to_owned();
        self.query(move |world| world.copies.interim_copies.retain(|row| row.id != id)).await
    }
}

#[async_trait]
impl Places for Controller {
    async fn choose_host(&self) -> Result<String> {
        self.request(Part::Store, |world| Ok(format!("host{}", world.rng.random_range(0..2)))).await
    }

    async fn takes_files(&self, _place: &BackupLocation) -> bool {
        self.request(Part::Store, |_| Ok(())).await.is_ok()
    }

    async fn has_file(&self, copy: &StoredCopy) -> Result<bool> {
        let copy = copy.clone();
        let has_file = self.request(Part::Store, move |world| Ok(world.copies.file_of(&copy).is_some())).await?;
        Ok(has_file || self.has(Mutation::LastGoodFileUnchecked))
    }

    async fn list_objects(&self, destination: &Destination) -> Result<BTreeSet<String>> {
        let url = destination.url.clone();
        self.request(Part::Store, move |world| {
            let mut listing = world.copies.listing(&url);
            if world.has(Mutation::LostMarksStayLost) {
                listing.extend(world.copies.list_copies().iter().map(|copy| copy.file_name().mark()));
            }
            Ok(listing)
        })
        .await
    }

    async fn write_mark(&self, destination: &Destination, name: &str) -> Result<()> {
        if name.ends_with(".unproven") && self.has(Mutation::NoUnprovenMark) {
            return Ok(());
        }
        let key = (destination.url.clone(), name.to_owned());
        self.request(Part::Store, move |world| store(world, key, File::Mark)).await
    }

    async fn delete_object(&self, destination: &Destination, name: &str) -> Result<()> {
        let mut name = name.to_owned();
        if name.starts_with("items/") && self.has(Mutation::MarkDeletedBeforeFile) {
            let is_mark = name.ends_with(".unproven");
            name = if is_mark { name.replace(".unproven", ".tar.age") } else { name.replace(".tar.age", ".unproven") };
        }
        let key = (destination.url.clone(), name);
        self.request(Part::Store, move |world| delete(world, &key)).await
    }

    async fn delete_on_host(&self, host: &str, name: FileName<'_>) -> Result<()> {
        let key = (host.to_owned(), name.in_bucket());
        self.request(Part::Store, move |world| delete(world, &key)).await
    }

    async fn forget_snapshots(&self, _removed: &[&StoredCopy], _all: &[StoredCopy]) -> Result<()> {
        unreachable!("the simulated volumes have no repositories")
    }
}

pub(crate) struct Listed(ListedItem);

impl AsRef<ListedItem> for Listed {
    fn as_ref(&self) -> &ListedItem {
        &self.0
    }
}

impl Controller {
    async fn hang_if(&self, item: &str, health: Health) {
        let hangs = self.world.lock().copies.item(item).health == health;
        if hangs {
            std::future::pending::<()>().await;
        }
    }

    async fn read_back(&self, key: FileKey) -> Result<Option<File>> {
        let file = self.request(Part::Store, move |world| Ok(world.copies.files.get(&key).copied())).await?;
        Ok(if self.has(Mutation::NoProof) { Some(File::Exact) } else { file })
    }
}

#[async_trait]
impl Items for Controller {
    type Item = Listed;
    type Writer = ();
    type Prover = ();

    async fn items(&self) -> Result<Vec<Listed>> {
        self.query(|world| world.copies.present_items().map(|item| Listed(item.listed.clone())).collect()).await
    }

    async fn present_items(&self) -> Result<BTreeSet<String>> {
        self.query(|world| {
            let mut ids: BTreeSet<_> = world.copies.present_items().map(|item| item.listed.id.clone()).collect();
            if world.has(Mutation::ReturnedItemStaysGone) {
                ids.retain(|id| world.copies.copies.iter().all(|it| it.summary.item != *id || it.gone_since.is_none()));
            }
            ids
        })
        .await
    }

    async fn was_deleted(&self, item: &ListedItem) -> Result<bool> {
        let id = item.id.clone();
        self.query(move |world| !world.copies.item(&id).is_present).await
    }

    async fn expected_bytes(&self) -> Result<u64> {
        Ok(0)
    }

    async fn size_if_large(&self, _run: &Run, item: &Listed) -> Result<Option<u64>> {
        Ok((item.0.id == "volume3").then_some(1 << 30))
    }

    async fn write_platform(&self, run: &Run) -> Result<Contents> {
        self.hang_if("", Health::Hanging).await;
        let (id, key) = (run.backup.id.clone(), key_of(&run.place, FileName::of_backup(&run.backup.id)));
        let writing = self.request(Part::Store, move |world| {
            if world.copies.written.contains(&key.1) {
                world.violate(format!("{} is written twice", key.1));
            }
            match world.copies.items[PLATFORM].health {
                Health::Unreadable => Err(Error::other("the platform cannot be read")),
                Health::Corrupt => store(world, key, File::Corrupt),
                _ => store(world, key, File::Exact),
            }
        });
        writing.await?;

        self.query(move |world| world.copies.backup_mut(&id).into_iter().for_each(|it| it.archive_bytes = 1)).await?;
        Ok(Contents::default())
    }

    async fn prove_platform(&self, run: &Run, _contents: &Contents) -> Result<()> {
        self.hang_if("", Health::ProofHangs).await;
        match self.read_back(key_of(&run.place, FileName::of_backup(&run.backup.id))).await? {
            Some(File::Exact) if !self.world.lock().are_disks_full() => Ok(()),
            _ => Err(Error::other("the platform does not restore")),
        }
    }

    async fn writer(&self, _run: &Run, _item: &Listed, _large_bytes: Option<u64>) -> Result<()> {
        Ok(())
    }

    async fn write_copy(&self, run: &Run, item: &Listed, (): &mut (), precision: Precision) -> Result<Contents> {
        let id = item.0.id.clone();
        let file = match self.request(Part::Server, move |world| Ok(world.copies.item(&id).health)).await? {
            Health::Unreadable => return Err(Error::other("it cannot be read")),
            Health::Hanging => std::future::pending().await,
            Health::Busy if precision == Precision::Exact => return Err(Error::other("its files keep changing")),
            _ if precision == Precision::BestEffort => File::Inexact,
            Health::Corrupt => File::Corrupt,
            _ => File::Exact,
        };

        let key = key_of(&run.place, run.name_of(&item.0));
        self.request(Part::Store, move |world| store(world, key, file)).await?;
        if self.has(Mutation::PlaceRecordedAfterWrite) {
            self.set_place(run.name_of(&item.0), Some(&run.place)).await?;
        }
        Ok(Contents::default())
    }

    fn prover(&self, _databases: Vec<SavedDatabase>) {}

    async fn prove_copy(&self, run: &Run, item: &ListedItem, (): &mut ()) -> Verdict {
        self.hang_if(&item.id, Health::ProofHangs).await;
        let file = self.read_back(key_of(&run.place, run.name_of(item))).await;
        let world = self.world.lock();
        let has_room = !world.are_disks_full() && world.copies.item(&item.id).health != Health::Unprovable;
        match file {
            Err(err) => Verdict::Untested(err.to_string()),
            Ok(None) => Verdict::Bad(MISSING.to_owned()),
            Ok(_) if !has_room => Verdict::Untested("no host has room".to_owned()),
            Ok(Some(File::Corrupt)) => Verdict::Bad("it does not restore".to_owned()),
            Ok(_) => Verdict::Good,
        }
    }

    async fn remove_scratch(&self, (): &mut ()) -> Result<()> {
        Ok(())
    }
}
