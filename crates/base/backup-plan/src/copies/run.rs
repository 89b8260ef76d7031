//! Makes one backup: saves the platform and each item, and then proves them.
//!
//! Everything is saved before anything is proven, so that the data is safe as early as possible. Each file is recorded before its
//! first byte is written, so that none is forgotten.

use std::collections::BTreeSet;
use std::io::{Error, Result};
use std::time::Duration;

use flynn_backup::complete::ListedItem;
use flynn_types::backup::{BackupOptions, BackupState, Contents, CopyState, ItemKind, StoredBackup};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tracing::warn;

use super::effects::{Cluster, Precision, Run, Verdict};
use super::record::{BackupLocation, FileName, NO_ROOM, Record};
use crate::clock::timeout;

/// One slow item leaves the other lane to all the rest.
const MAX_CONCURRENT_ITEMS: usize = 2;
/// An item that trickles on for longer must not keep the next night's backup from starting.
const ITEM_TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// The proofs of all other items wait meanwhile.
const PROOF_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// The files of a busy volume may be quiet for the next attempt.
const MAX_EXACT_ATTEMPTS: usize = 3;

struct Runner<'a, C> {
    cluster: &'a C,
    run: Run,
}

/// A copy that waits for its proof.
struct Written {
    item: ListedItem,
    contents: Contents,
}

/// The result of an item's turn in one of the lanes.
enum FirstPass {
    Saved(Option<Box<Written>>),
    /// A large volume, with its index among the items and the room that its files take.
    Postponed(usize, u64),
}

pub fn is_unwanted(item: &ListedItem, options: BackupOptions) -> bool {
    item.kind == ItemKind::Volume && options.without_volumes
}

/// Fails if the platform's copy is not good. The items record their own results.
///
/// `outcome` is the backup's final state if this function ends now.
pub(super) async fn make<C: Cluster>(cluster: &C, record: &Record, outcome: &mut BackupState) -> Result<()> {
    let id = &record.backup.id;
    let place = match cluster.settings().await?.destination {
        Some(destination) => BackupLocation::Bucket(destination),
        None => BackupLocation::Host(cluster.choose_host().await?),
    };
    cluster.set_place(FileName::of_backup(id), Some(&place)).await?;
    let runner = Runner::new(cluster, &record.backup, record.options, place).await?;

    let mut platform = runner.write_platform().await.map_err(|err| err.to_string());
    match &platform {
        Ok(_) => *outcome = BackupState::Unproven,
        Err(reason) if reason.starts_with(NO_ROOM) => {
            *outcome = BackupState::Skipped;
            return Err(Error::other(reason.clone()));
        }
        // A place that takes nothing is the operator's problem, not that of every app.
        Err(reason) if !cluster.takes_files(&runner.run.place).await => return Err(Error::other(reason.clone())),
        Err(_) => {}
    }

    let items = runner.items_to_save().await?;
    let written = runner.save_items(&items).boxed().await?;

    if let Ok(contents) = &platform {
        set_state(cluster, id, BackupState::Proving, "").await?;
        // A lost cluster can come back from here on, however long the other proofs take.
        if let Err(err) = runner.prove_and_mark_platform(contents).await {
            platform = Err(err.to_string());
        }
    }
    runner.prove_items(written).boxed().await?;

    platform.map_err(Error::other)?;
    *outcome = BackupState::Good;
    Ok(())
}

/// Saves the platform, and the items that are not `known`. Fails unless a bootstrap can use the result.
///
/// An item among the `successors` must get its copy, or the app would lose the data that the last backup has for it.
pub(super) async fn make_interim<C: Cluster>(
    cluster: &C,
    backup: &StoredBackup,
    place: BackupLocation,
    known: &BTreeSet<String>,
    successors: &[String],
) -> Result<()> {
    let runner = Runner::new(cluster, backup, BackupOptions::default(), place).await?;
    let contents = runner.write_platform().await?;

    let mut items = runner.items_to_save().await?;
    items.retain(|item| !known.contains(&item.as_ref().id));
    let written = runner.save_items(&items).boxed().await?;

    let mut marked = runner.check_saved(successors).await;
    if marked.is_ok() {
        marked = runner.prove_and_mark_platform(&contents).await;
    }
    runner.prove_items(written).boxed().await.and(marked)
}

pub(super) async fn set_state(cluster: &impl Cluster, id: &str, state: BackupState, error: &str) -> Result<()> {
    let is_ours = cluster.set_backup_state(id, state, error).await?;
    if is_ours { Ok(()) } else { Err(Error::other("another controller has taken over")) }
}

impl<'a, C: Cluster> Runner<'a, C> {
    async fn new(cluster: &'a C, backup: &StoredBackup, options: BackupOptions, place: BackupLocation) -> Result<Self> {
        let expected_bytes = cluster.expected_bytes().await?;
        Ok(Self { cluster, run: Run { backup: backup.clone(), options, place, expected_bytes } })
    }

    async fn write_platform(&self) -> Result<Contents> {
        let outcome = timeout(self.cluster, ITEM_TIMEOUT, self.cluster.write_platform(&self.run)).await;
        outcome.unwrap_or_else(|| Err(Error::other("saving the platform took more than 12 hours")))
    }

    /// The mark lets a bootstrap find the backup after the cluster's records are lost.
    async fn prove_and_mark_platform(&self, contents: &Contents) -> Result<()> {
        let outcome = timeout(self.cluster, PROOF_TIMEOUT, self.cluster.prove_platform(&self.run, contents)).await;
        outcome.unwrap_or_else(|| Err(Error::other("loading the platform took more than 6 hours")))?;
        self.mark(FileName::of_backup(&self.run.backup.id)).await
    }

    /// Makes a bootstrap prefer the item's other copies.
    async fn mark_unproven(&self, item: &ListedItem) -> Result<()> {
        self.mark(self.run.name_of(item)).await
    }

    async fn mark(&self, name: FileName<'_>) -> Result<()> {
        let BackupLocation::Bucket(destination) = &self.run.place else { return Ok(()) };
        self.cluster.write_mark(destination, &name.mark()).await
    }

    /// Fails if this run has tried one of these items, and has stored nothing.
    async fn check_saved(&self, items: &[String]) -> Result<()> {
        for copy in self.cluster.copies().await? {
            let copy = copy.summary;
            if copy.backup == self.run.backup.id && !copy.state.has_data() && items.contains(&copy.item) {
                return Err(Error::other(format!("{} has no copy", copy.description)));
            }
        }
        Ok(())
    }

    async fn items_to_save(&self) -> Result<Vec<C::Item>> {
        let mut items = self.cluster.items().await?;
        let ids: Vec<&str> = items.iter().map(|item| &*item.as_ref().id).collect();
        self.cluster.note_present(&ids).await?;

        items.retain(|item| !is_unwanted(item.as_ref(), self.run.options));
        Ok(items)
    }

    /// Large volumes come last and one at a time, so they delay no other item, and each has the whole timeout.
    async fn save_items(&self, items: &[C::Item]) -> Result<Vec<Written>> {
        let mut saving = Vec::new();
        for (index, item) in items.iter().enumerate() {
            saving.push(self.save_unless_large(index, item).boxed());
        }
        let results: Vec<_> = stream::iter(saving).buffer_unordered(MAX_CONCURRENT_ITEMS).try_collect().await?;

        let mut written = Vec::new();
        for result in results {
            match result {
                FirstPass::Saved(copy) => written.extend(copy.map(|copy| *copy)),
                FirstPass::Postponed(index, bytes) => {
                    written.extend(self.save_item(&items[index], Some(bytes)).await?);
                }
            }
        }
        Ok(written)
    }

    async fn save_unless_large(&self, index: usize, item: &C::Item) -> Result<FirstPass> {
        Ok(match self.cluster.size_if_large(&self.run, item).await? {
            Some(bytes) => FirstPass::Postponed(index, bytes),
            None => FirstPass::Saved(self.save_item(item, None).await?.map(Box::new)),
        })
    }

    /// Returns `None` if there is nothing to prove. Fails only if the result cannot be recorded.
    async fn save_item(&self, item: &C::Item, large_bytes: Option<u64>) -> Result<Option<Written>> {
        let listed: &ListedItem = item.as_ref();
        if self.cluster.was_deleted(listed).await? {
            return Ok(None);
        }
        self.cluster.begin_copy(&self.run, listed).await?;

        let outcome = timeout(self.cluster, ITEM_TIMEOUT, self.write_best_copy(item, large_bytes).boxed()).await;
        match outcome.unwrap_or_else(|| Err(Error::other("it took more than 12 hours"))) {
            Ok((contents, None)) => {
                self.record(listed, CopyState::Stored, "").await?;
                return Ok(Some(Written { item: listed.clone(), contents }));
            }
            Ok((_, Some(doubt))) => self.record(listed, CopyState::Unproven, &doubt).await?,
            Err(err) => self.record(listed, CopyState::Failed, &err.to_string()).await?,
        }
        Ok(None)
    }

    /// Returns the contents of the copy, and what is uncertain about it.
    async fn write_best_copy(&self, item: &C::Item, large_bytes: Option<u64>) -> Result<(Contents, Option<String>)> {
        let mut writer = self.cluster.writer(&self.run, item, large_bytes).await?;

        let mut reason = String::new();
        for _ in 0..MAX_EXACT_ATTEMPTS {
            match self.cluster.write_copy(&self.run, item, &mut writer, Precision::Exact).await {
                Ok(contents) => return Ok((contents, None)),
                Err(err) => reason = err.to_string(),
            }
            if item.as_ref().kind == ItemKind::Database || reason.starts_with(NO_ROOM) {
                return Err(Error::other(reason));
            }
        }

        // The mark comes first, so that no interruption can leave this copy without it.
        self.mark_unproven(item.as_ref()).await?;
        let contents = self.cluster.write_copy(&self.run, item, &mut writer, Precision::BestEffort).await?;
        Ok((contents, Some(format!("its files may be from different moments: {reason}"))))
    }

    async fn prove_items(&self, mut written: Vec<Written>) -> Result<()> {
        // The databases of one engine then follow each other, and share one scratch server.
        written.sort_by_key(|it| it.contents.databases.first().map(|saved| saved.external_id.clone()));
        let databases = written.iter().flat_map(|it| it.contents.databases.clone()).collect();
        let mut prover = self.cluster.prover(databases);

        for Written { item, .. } in written {
            let proving = self.cluster.prove_copy(&self.run, &item, &mut prover);
            let verdict = match timeout(self.cluster, PROOF_TIMEOUT, proving).await {
                Some(verdict) => verdict,
                None => {
                    self.cluster.remove_scratch(&mut prover).await?;
                    Verdict::Untested("loading it took more than 6 hours".to_owned())
                }
            };

            match verdict {
                Verdict::Good => self.record(&item, CopyState::Good, "").await?,
                Verdict::Untested(reason) => {
                    self.record(&item, CopyState::Stored, &format!("it could not be proven: {reason}")).await?;
                }
                Verdict::Bad(reason) => {
                    self.record(&item, CopyState::Unproven, &reason).await?;
                    if let Err(err) = self.mark_unproven(&item).await {
                        warn!(item = item.id, %err, "cannot mark a copy as unproven: the next audit tries again");
                    }
                }
            }
        }
        self.cluster.remove_scratch(&mut prover).await
    }

    async fn record(&self, item: &ListedItem, state: CopyState, error: &str) -> Result<()> {
        self.cluster.set_copy_state(self.run.name_of(item), state, error).await?;
        if error.is_empty() {
            return Ok(());
        }

        // Earlier clients know only this list.
        warn!(id = self.run.backup.id, item = item.id, %state, error, "a copy is not good");
        let text = format!("a good copy of {} ({state}): {error}", item.description);
        self.cluster.add_left_out(&self.run.backup.id, &text).await
    }
}
