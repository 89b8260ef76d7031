//! Deletes the backups and copies that have expired, and the remains of those that have failed.

use std::collections::{BTreeMap, BTreeSet};

use chrono::Utc;
use flynn_core::ApiState;
use flynn_store::Result;
use flynn_types::backup::{BackupCopy, CopyState};
use tracing::warn;

use crate::copies::{self, StoredCopy};
use crate::items::Listing;
use crate::location::NO_ROOM;
use crate::retention::{self, History};
use crate::{large_volumes, queries};

pub(crate) async fn delete_expired<F>(api: &ApiState, is_backup_waiting: impl Fn() -> F) -> Result<()>
where
    F: Future<Output = Result<bool>>,
{
    let settings = queries::plan(&mut *api.sql().await?).await?.settings;
    let all = copies::list(&mut *api.sql().await?, None).await?;

    let mut by_item: BTreeMap<&str, Vec<&StoredCopy>> = BTreeMap::new();
    for copy in &all {
        by_item.entry(&copy.summary.item).or_default().push(copy);
    }
    // Any other item is in the platform's server, or was deleted before it got a file of its own.
    let present: BTreeSet<_> = Listing::read(api).await?.items.into_iter().map(|item| item.listed.id).collect();
    by_item.retain(|item, copies| present.contains(*item) || copies.iter().any(|copy| copy.owns_its_file()));
    let histories = by_item.iter().map(|(item, copies)| (*item, history(copies))).collect();
    let expired = retention::expired(&histories, &settings, Utc::now());

    // A prune can take long, so it waits until after the backup.
    let may_prune = !is_backup_waiting().await?;

    let mut broken_places = BTreeSet::new();
    let mut by_repository: BTreeMap<&str, Vec<&StoredCopy>> = BTreeMap::new();
    for copy in all.iter().filter(|copy| copy.owns_its_file() && (may_prune || copy.snapshot.is_none())) {
        let BackupCopy { item, backup, state, .. } = &copy.summary;
        let is_expired = expired.contains(&(item, backup));
        if !is_expired && (*state != CopyState::Failed || copy.place.is_none()) {
            continue;
        }

        if let Some(place) = &copy.place {
            if broken_places.contains(place.name()) {
                continue;
            }
            if let Err(err) = place.delete(api, copy.file_name()).await {
                warn!(
                    backup,
                    item,
                    err = err.message(),
                    "cannot delete an old backup: trying again after the next one"
                );
                broken_places.insert(place.name());
                continue;
            }
        }

        match copy.snapshot_in_bucket() {
            Some((snapshot, _)) => by_repository.entry(&snapshot.repository).or_default().push(copy),
            None => record_removal(api, copy, is_expired).await?,
        }
    }

    // The files of these copies are gone, so no bootstrap chooses them any more. Their rows stay until their data is gone too.
    for (repository, removed) in by_repository {
        if is_backup_waiting().await? {
            break;
        }
        if let Err(err) = Box::pin(large_volumes::forget(api, &removed, &all)).await {
            warn!(repository, err = err.message(), "cannot delete old snapshots: trying again after the next backup");
            continue;
        }
        for copy in removed {
            record_removal(api, copy, expired.contains(&(&copy.summary.item, &copy.summary.backup))).await?;
        }
    }
    Ok(())
}

/// A failed copy stays listed with its reason until it expires.
async fn record_removal(api: &ApiState, copy: &StoredCopy, is_expired: bool) -> Result<()> {
    let sql = &mut *api.sql().await?;
    if is_expired {
        copies::delete(sql, copy.file_name()).await
    } else {
        copies::set_place(sql, copy.file_name(), None).await
    }
}

fn history<'a>(copies: &[&'a StoredCopy]) -> History<'a> {
    let mut history = History { gone_since: copies.iter().find_map(|copy| copy.gone_since), ..History::default() };
    let last_good = copies.iter().find(|copy| copy.summary.state == CopyState::Good);
    history.last_good_archive = last_good.filter(|copy| !copy.owns_its_file()).map(|copy| &*copy.summary.backup);

    for copy in copies.iter().filter(|copy| copy.owns_its_file() && copy.summary.state != CopyState::Writing) {
        let is_on_host = copy.place.as_ref().is_some_and(|place| !place.name().contains("://"));
        history.copies.push((&copy.summary, is_on_host));
    }
    history.needs_room = history.copies.first().is_some_and(|(last, _)| last.error.starts_with(NO_ROOM));
    history
}
