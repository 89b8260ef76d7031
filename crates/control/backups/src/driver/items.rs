//! Streams the data of the platform and of each item to its place, and back into scratch servers.

use std::collections::BTreeSet;
use std::io::{Error, Result};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use flynn_backup::complete::ListedItem;
use flynn_backup_plan::copies::{BackupLocation, FileName, Items, MISSING, Precision, Run, Verdict};
use flynn_destination::copies::ItemData;
use flynn_destination::streams;
use flynn_instances::tenant;
use flynn_store as store;
use flynn_types::backup::{Contents, ItemKind, SavedDatabase};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tracing::warn;

use super::CopyDriver;
use crate::items::{Item, Listing, VolumeFormat};
use crate::large_volumes::{self, Target};
use crate::proof::{self, Prover};
use crate::{archive, copies, location, queries};

#[async_trait]
impl Items for CopyDriver {
    type Item = Item;
    /// Only a large volume has a target, and loses it if restic fails.
    type Writer = Option<Target>;
    type Prover = Prover;

    async fn items(&self) -> Result<Vec<Item>> {
        Ok(Listing::read(&self.api).await?.items)
    }

    async fn present_items(&self) -> Result<BTreeSet<String>> {
        Ok(self.items().await?.into_iter().map(|item| item.listed.id).collect())
    }

    async fn was_deleted(&self, item: &ListedItem) -> Result<bool> {
        Ok(archive::was_deleted(&self.api, item).await?)
    }

    async fn expected_bytes(&self) -> Result<u64> {
        Ok(location::used_bytes(&self.api).await?)
    }

    async fn size_if_large(&self, run: &Run, item: &Item) -> Result<Option<u64>> {
        Ok(large_volumes::size_if_large(&self.api, item, &run.place).await?)
    }

    async fn write_platform(&self, run: &Run) -> Result<Contents> {
        let (archive, contents) = archive::platform(&self.api, run.options);
        let name = FileName::of_backup(&run.backup.id);
        let size = location::write(&self.api, &run.place, name, archive, run.expected_bytes).await?;

        let contents = contents.await.map_err(Error::other)?;
        queries::set_contents(&mut *self.api.sql().await?, &run.backup.id, &contents, size).await?;
        Ok(contents)
    }

    async fn prove_platform(&self, run: &Run, contents: &Contents) -> Result<()> {
        let archive = location::read(&self.api, &run.place, FileName::of_backup(&run.backup.id)).await?;
        let archive = archive.ok_or_else(|| Error::other(MISSING))?;
        Ok(proof::prove_platform(&self.api, archive, contents).await?)
    }

    async fn writer(&self, run: &Run, item: &Item, large_bytes: Option<u64>) -> Result<Option<Target>> {
        if item.is_half_restored {
            return Err(Error::other("the restore of its app is unfinished: repeat `flynn cluster restore`"));
        }
        if item.listed.kind == ItemKind::Database {
            let sql = &mut *self.api.sql().await?;
            let resource = store::resource::get(sql, store::parse_uuid(&item.listed.id)?).await?;
            tenant::check_loaded(sql, &resource).await?;
        }

        let (Some(bytes), BackupLocation::Bucket(destination)) = (large_bytes, &run.place) else { return Ok(None) };
        match Target::prepare(&self.api, &run.backup.id, &item.listed.id, destination, bytes).boxed().await? {
            Ok(target) => Ok(Some(target)),
            Err(reason) => self.report_whole_upload(run, item, &reason).await.map(|()| None),
        }
    }

    /// The size of a large volume's copy is what this backup has uploaded.
    async fn write_copy(
        &self,
        run: &Run,
        item: &Item,
        target: &mut Option<Target>,
        precision: Precision,
    ) -> Result<Contents> {
        let Some(repository) = target else { return self.write_whole(run, item, precision).boxed().await };
        let name = run.name_of(&item.listed);

        let ItemData { contents, data } = item.read(&self.api, precision, VolumeFormat::PlainTar).await?;
        let (snapshot, uploaded_bytes) = match repository.save(&self.api, name, data).boxed().await? {
            Ok(saved) => saved,
            Err(reason) => {
                *target = None;
                self.report_whole_upload(run, item, &reason).await?;
                return self.write_whole(run, item, precision).boxed().await;
            }
        };

        let size = location::write(&self.api, &run.place, name, snapshot.to_archive(&contents), 0).await?;
        copies::set_contents(&mut *self.api.sql().await?, name, &contents, size + uploaded_bytes).await?;
        Ok(contents)
    }

    fn prover(&self, databases: Vec<SavedDatabase>) -> Prover {
        Prover::new(&self.api, databases)
    }

    async fn prove_copy(&self, run: &Run, item: &ListedItem, prover: &mut Prover) -> Verdict {
        let archive = match location::read(&self.api, &run.place, run.name_of(item)).await {
            Ok(Some(archive)) => archive,
            Ok(None) => return Verdict::Bad(MISSING.to_owned()),
            Err(err) => return Verdict::Untested(err.message()),
        };

        // A download that breaks off says nothing about the file.
        let download_error = Arc::new(OnceLock::new());
        let first_error = download_error.clone();
        let archive = archive.inspect_err(move |err| {
            if !streams::is_damage(err) {
                first_error.get_or_init(|| err.to_string());
            }
        });

        let verdict = match ItemData::from_archive(archive.boxed()).await {
            Ok(copy) => prover.prove(copy).boxed().await,
            Err(err) => Verdict::Bad(err.to_string()),
        };
        if let Some(reason) = download_error.get() {
            return Verdict::Untested(reason.clone());
        }
        if item.kind != ItemKind::Volume || !matches!(verdict, Verdict::Good) {
            return verdict;
        }

        let proven = large_volumes::prove(&self.api, &run.backup.id, &item.id).boxed().await;
        proven.unwrap_or_else(|err| Verdict::Untested(err.message()))
    }

    async fn remove_scratch(&self, prover: &mut Prover) -> Result<()> {
        Ok(prover.remove_scratch().await?)
    }
}

impl CopyDriver {
    async fn write_whole(&self, run: &Run, item: &Item, precision: Precision) -> Result<Contents> {
        let copy = item.read(&self.api, precision, VolumeFormat::CompressedTar).await?;
        let (name, contents) = (run.name_of(&item.listed), copy.contents.clone());

        let size = location::write(&self.api, &run.place, name, copy.into_archive(), run.expected_bytes).await?;
        copies::set_contents(&mut *self.api.sql().await?, name, &contents, size).await?;
        for omission in &contents.left_out {
            let text = format!("{omission} ({})", item.listed.description);
            queries::add_left_out(&mut *self.api.sql().await?, &run.backup.id, &text).await?;
        }
        Ok(contents)
    }

    /// The copy can still be good, so this raises no alarm.
    async fn report_whole_upload(&self, run: &Run, item: &Item, reason: &str) -> Result<()> {
        warn!(volume = item.listed.id, err = reason, "cannot use restic: uploading the whole volume");
        let description = &item.listed.description;
        let text = format!("a snapshot of restic, so all files of {description} are uploaded instead: {reason}");
        Ok(queries::add_left_out(&mut *self.api.sql().await?, &run.backup.id, &text).await?)
    }
}
