//! Makes one backup: saves the platform and each item, and then proves them.
//!
//! Everything is saved before anything is proven, so that the data is safe as early as possible.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_core::ApiState;
use flynn_destination::copies::ItemData;
use flynn_instances::tenant;
use flynn_store as store;
use flynn_store::Result;
use flynn_types::backup::{BackupOptions, BackupState, Contents, CopyState, ItemKind, StoredBackup};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tracing::warn;

use crate::failure::failure;
use crate::items::{Item, Listing, Precision, VolumeFormat};
use crate::large_volumes::{self, Target};
use crate::location::{self, BackupLocation, FileName, NO_ROOM};
use crate::proof::{self, Prover, Verdict};
use crate::queries::{self, Record};
use crate::{archive, copies};

/// One slow item leaves the other lane to all the rest.
const MAX_CONCURRENT_ITEMS: usize = 2;
/// An item that trickles on for longer must not keep the next night's backup from starting.
const ITEM_TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// The proofs of all other items wait meanwhile.
const PROOF_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// The files of a busy volume may be quiet for the next attempt.
const MAX_EXACT_ATTEMPTS: usize = 3;

struct Run<'a> {
    api: &'a ApiState,
    backup: &'a StoredBackup,
    options: BackupOptions,
    place: BackupLocation,
    /// No file of this backup is larger.
    expected_bytes: u64,
}

/// A copy that waits for its proof.
struct Written<'a> {
    item: &'a Item,
    contents: Contents,
}

/// The result of an item's turn in one of the lanes.
enum FirstPass<'a> {
    Saved(Option<Box<Written<'a>>>),
    /// A large volume, with the room that its files take.
    Postponed(&'a Item, u64),
}

/// Fails if the platform's copy is not good. The items record their own results.
///
/// `outcome` is the backup's final state if this function ends now.
pub(crate) async fn make(api: &ApiState, record: &Record, outcome: &mut BackupState) -> Result<()> {
    let id = &record.backup.id;
    set_state(api, id, BackupState::Writing, "").await?;
    let destination = queries::plan(&mut *api.sql().await?).await?.settings.destination;
    let place = BackupLocation::choose(api, destination).await?;
    queries::set_place(&mut *api.sql().await?, id, Some(&place)).await?;
    let run = Run {
        api,
        backup: &record.backup,
        options: record.options,
        place,
        expected_bytes: location::used_bytes(api).await?,
    };

    let platform = run.save_platform().await.map_err(store::Error::message);
    match &platform {
        Ok(_) => *outcome = BackupState::Unproven,
        Err(reason) if reason.starts_with(NO_ROOM) => {
            *outcome = BackupState::Skipped;
            return Err(failure(reason));
        }
        // A place that takes nothing is the operator's problem, not that of every app.
        Err(reason) if !run.place.takes_files(api).await => return Err(failure(reason)),
        Err(_) => {}
    }

    let items = run.items_to_save().await?;
    let written = run.save_items(&items).boxed().await?;

    let mut platform = platform.map_err(failure);
    if let Ok(contents) = &platform {
        set_state(api, id, BackupState::Proving, "").await?;
        platform = run.prove_platform(contents).await.and(platform);
    }
    if platform.is_ok() {
        // A lost cluster can come back from here on, however long the other proofs take.
        platform = run.place.mark_good(id).await.and(platform);
    }
    run.prove_items(written).boxed().await?;

    platform?;
    *outcome = BackupState::Good;
    Ok(())
}

/// Saves the platform, and the items that are not `known`. Fails unless a bootstrap can use the result.
///
/// An item among the `successors` must get its copy, or the app would lose the data that the last backup has for it.
pub(crate) async fn make_interim(
    api: &ApiState,
    backup: &StoredBackup,
    place: BackupLocation,
    known: &BTreeSet<String>,
    successors: &[String],
) -> Result<()> {
    let expected_bytes = location::used_bytes(api).await?;
    let run = Run { api, backup, options: BackupOptions::default(), place, expected_bytes };
    let contents = run.save_platform().await?;

    let mut items = run.items_to_save().await?;
    items.retain(|item| !known.contains(&item.listed.id));
    let written = run.save_items(&items).boxed().await?;

    let marking = async {
        let copies = copies::list(&mut *api.sql().await?, None).await?.into_iter().map(|copy| copy.summary);
        let mut failed = copies.filter(|copy| copy.backup == backup.id && !copy.state.has_data());
        if let Some(copy) = failed.find(|copy| successors.contains(&copy.item)) {
            return Err(failure(format!("{} has no copy", copy.description)));
        }
        run.prove_platform(&contents).await?;
        run.place.mark_good(&backup.id).await
    };
    let marked = marking.boxed().await;
    run.prove_items(written).boxed().await.and(marked)
}

pub(crate) async fn set_state(api: &ApiState, id: &str, state: BackupState, error: &str) -> Result<()> {
    let is_ours = queries::set_state(&mut *api.sql().await?, id, state, error).await?;
    if is_ours { Ok(()) } else { Err(failure("another controller has taken over")) }
}

impl Run<'_> {
    async fn save_platform(&self) -> Result<Contents> {
        let (archive, contents) = archive::platform(self.api, self.options);
        let size =
            self.place.write(self.api, FileName::of_backup(&self.backup.id), archive, self.expected_bytes).await?;

        let contents = contents.await.map_err(std::io::Error::other)?;
        queries::set_contents(&mut *self.api.sql().await?, &self.backup.id, &contents, size).await?;
        Ok(contents)
    }

    async fn prove_platform(&self, contents: &Contents) -> Result<()> {
        let archive = self.place.read(self.api, FileName::of_backup(&self.backup.id)).await?;
        proof::prove_platform(self.api, archive.ok_or_else(|| failure(queries::MISSING))?, contents).await
    }

    async fn items_to_save(&self) -> Result<Vec<Item>> {
        let mut items = Listing::read(self.api).await?.items;
        let ids: Vec<&str> = items.iter().map(|item| &*item.listed.id).collect();
        copies::note_present(&mut *self.api.sql().await?, &ids).await?;

        items.retain(|item| !archive::is_unwanted(&item.listed, self.options));
        Ok(items)
    }

    fn name_of<'a>(&'a self, item: &'a Item) -> FileName<'a> {
        FileName::of_copy(&self.backup.id, &item.listed.id)
    }

    /// Large volumes come last and one at a time, so they delay no other item, and each has the whole timeout.
    async fn save_items<'a>(&self, items: &'a [Item]) -> Result<Vec<Written<'a>>> {
        let saving: Vec<_> = items.iter().map(|item| self.save_unless_large(item).boxed()).collect();
        let results: Vec<_> = stream::iter(saving).buffer_unordered(MAX_CONCURRENT_ITEMS).try_collect().await?;

        let mut written = Vec::new();
        for result in results {
            match result {
                FirstPass::Saved(copy) => written.extend(copy.map(|copy| *copy)),
                FirstPass::Postponed(item, bytes) => written.extend(self.save_item(item, Some(bytes)).boxed().await?),
            }
        }
        Ok(written)
    }

    async fn save_unless_large<'a>(&self, item: &'a Item) -> Result<FirstPass<'a>> {
        Ok(match large_volumes::size_if_large(self.api, item, &self.place).boxed().await? {
            Some(bytes) => FirstPass::Postponed(item, bytes),
            None => FirstPass::Saved(self.save_item(item, None).boxed().await?.map(Box::new)),
        })
    }

    /// Returns `None` if there is nothing to prove. Fails only if the result cannot be recorded.
    async fn save_item<'a>(&self, item: &'a Item, large_bytes: Option<u64>) -> Result<Option<Written<'a>>> {
        if archive::was_deleted(self.api, &item.listed).await? {
            return Ok(None);
        }
        copies::begin(&mut *self.api.sql().await?, self.backup, &item.listed, &self.place).await?;

        let writing = tokio::time::timeout(ITEM_TIMEOUT, self.write_best_copy(item, large_bytes).boxed());
        match writing.await.unwrap_or_else(|_| Err(failure("it took more than 12 hours"))) {
            Ok((contents, None)) => {
                self.record(item, CopyState::Stored, "").await?;
                return Ok(Some(Written { item, contents }));
            }
            Ok((_, Some(doubt))) => self.record(item, CopyState::Unproven, &doubt).await?,
            Err(err) => self.record(item, CopyState::Failed, &err.message()).await?,
        }
        Ok(None)
    }

    /// Returns the contents of the copy, and what is uncertain about it.
    async fn write_best_copy(&self, item: &Item, large_bytes: Option<u64>) -> Result<(Contents, Option<String>)> {
        if item.is_half_restored {
            return Err(failure("the restore of its app is unfinished: repeat `flynn cluster restore`"));
        }
        if item.listed.kind == ItemKind::Database {
            let resource =
                store::resource::get(&mut *self.api.sql().await?, store::parse_uuid(&item.listed.id)?).await?;
            tenant::check_loaded(&mut *self.api.sql().await?, &resource).await?;
            return Ok((self.write_copy(item, Precision::Exact).await?, None));
        }

        let mut target = None;
        if let (Some(bytes), BackupLocation::Bucket(destination)) = (large_bytes, &self.place) {
            target = Target::prepare(self.api, &self.backup.id, &item.listed.id, destination, bytes).boxed().await?;
        }

        let mut reason = String::new();
        for _ in 0..MAX_EXACT_ATTEMPTS {
            match self.write_volume(item, &mut target, Precision::Exact).boxed().await {
                Ok(contents) => return Ok((contents, None)),
                Err(err) => reason = err.message(),
            }
            if reason.starts_with(NO_ROOM) {
                return Err(failure(reason));
            }
        }

        // The mark comes first, so that no interruption can leave this copy without it.
        self.place.mark_unproven(&self.backup.id, &item.listed.id).await?;
        let contents = self.write_volume(item, &mut target, Precision::BestEffort).boxed().await?;
        Ok((contents, Some(format!("its files may be from different moments: {reason}"))))
    }

    /// Only a large volume has a `target`, and loses it if restic fails. The size of its copy is what this backup has uploaded.
    async fn write_volume(&self, item: &Item, target: &mut Option<Target>, precision: Precision) -> Result<Contents> {
        let Some(repository) = target else { return self.write_copy(item, precision).boxed().await };
        let ItemData { contents, data } = item.read(self.api, precision, VolumeFormat::PlainTar).await?;
        let Some((snapshot, uploaded_bytes)) = repository.save(self.api, self.name_of(item), data).boxed().await?
        else {
            *target = None;
            return self.write_copy(item, precision).boxed().await;
        };

        let size = self.place.write(self.api, self.name_of(item), snapshot.to_archive(&contents), 0).await?;
        copies::set_contents(&mut *self.api.sql().await?, self.name_of(item), &contents, size + uploaded_bytes).await?;
        Ok(contents)
    }

    async fn write_copy(&self, item: &Item, precision: Precision) -> Result<Contents> {
        let copy = item.read(self.api, precision, VolumeFormat::CompressedTar).await?;
        let contents = copy.contents.clone();

        let size = self.place.write(self.api, self.name_of(item), copy.into_archive(), self.expected_bytes).await?;
        copies::set_contents(&mut *self.api.sql().await?, self.name_of(item), &contents, size).await?;
        for omission in &contents.left_out {
            let text = format!("{omission} ({})", item.listed.description);
            queries::add_left_out(&mut *self.api.sql().await?, &self.backup.id, &text).await?;
        }
        Ok(contents)
    }

    async fn prove_items(&self, mut written: Vec<Written<'_>>) -> Result<()> {
        // The databases of one engine then follow each other, and share one scratch server.
        written.sort_by_key(|it| it.contents.databases.first().map(|saved| saved.external_id.clone()));
        let databases = written.iter().flat_map(|it| it.contents.databases.clone()).collect();
        let mut prover = Prover::new(self.api, databases);

        for Written { item, .. } in written {
            let verdict = match tokio::time::timeout(PROOF_TIMEOUT, self.prove_item(&mut prover, item).boxed()).await {
                Ok(verdict) => verdict,
                Err(_) => {
                    prover.remove_scratch().await?;
                    Verdict::Untested("loading it took more than 6 hours".to_owned())
                }
            };

            match verdict {
                Verdict::Good => self.record(item, CopyState::Good, "").await?,
                Verdict::Untested(reason) => {
                    self.record(item, CopyState::Stored, &format!("it could not be proven: {reason}")).await?;
                }
                Verdict::Bad(reason) => {
                    self.record(item, CopyState::Unproven, &reason).await?;
                    if let Err(err) = self.place.mark_unproven(&self.backup.id, &item.listed.id).await {
                        warn!(item = item.listed.id, err = err.message(), "cannot mark a copy as unproven");
                    }
                }
            }
        }
        prover.remove_scratch().await
    }

    async fn prove_item(&self, prover: &mut Prover<'_>, item: &Item) -> Verdict {
        let archive = match self.place.read(self.api, self.name_of(item)).await {
            Ok(Some(archive)) => archive,
            Ok(None) => return Verdict::Bad(queries::MISSING.to_owned()),
            Err(err) => return Verdict::Untested(err.message()),
        };
        let verdict = match ItemData::from_archive(archive).await {
            Ok(copy) => prover.prove(copy).boxed().await,
            Err(err) => Verdict::Bad(err.to_string()),
        };
        if item.listed.kind != ItemKind::Volume || !matches!(verdict, Verdict::Good) {
            return verdict;
        }

        let proven = large_volumes::prove(self.api, &self.backup.id, &item.listed.id).boxed().await;
        proven.unwrap_or_else(|err| Verdict::Untested(err.message()))
    }

    async fn record(&self, item: &Item, state: CopyState, error: &str) -> Result<()> {
        copies::set_state(&mut *self.api.sql().await?, self.name_of(item), state, error).await?;
        if error.is_empty() {
            return Ok(());
        }

        // Earlier clients know only this list.
        warn!(id = self.backup.id, item = item.listed.id, %state, error, "a copy is not good");
        let text = format!("a good copy of {} ({state}): {error}", item.listed.description);
        queries::add_left_out(&mut *self.api.sql().await?, &self.backup.id, &text).await
    }
}
