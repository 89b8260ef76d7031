//! Deletes the backups and copies that have expired, and the remains of those that have failed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Result;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_types::backup::{BackupCopy, CopyState};
use tracing::warn;

use super::due::is_backup_waiting;
use super::effects::Cluster;
use super::record::{BackupLocation, FileName, INTERRUPTED, NO_ROOM, StoredCopy};
use super::retention::{self, History};

/// The file or the mark of a deposed controller may arrive after its successor has ended the backup. Without the record, that
/// file would stay for ever. The time counts from the start of the backup, which may have run for hours.
pub(super) const LATE_FILE_WINDOW: TimeDelta = TimeDelta::days(1);

/// Each has an item and a backup.
type CopyIds<'a> = BTreeSet<(&'a str, &'a str)>;

pub(super) async fn delete_expired(cluster: &impl Cluster) -> Result<()> {
    let all = cluster.copies().await?;
    let expired = find_expired(cluster, &all).await?;

    // A prune can take long, so it waits until after the backup.
    let may_prune = !is_backup_waiting(cluster).await?;

    let mut broken_places = BTreeSet::new();
    let mut by_repository: BTreeMap<&str, Vec<&StoredCopy>> = BTreeMap::new();
    for copy in &all {
        let BackupCopy { item, backup, state, .. } = &copy.summary;
        let is_expired = expired.contains(&(item, backup));
        let has_remains = *state == CopyState::Failed && copy.place.is_some();
        if !copy.owns_its_file() || !(is_expired || has_remains) || (copy.snapshot.is_some() && !may_prune) {
            continue;
        }

        // A late file in a bucket needs the mark that came before it. A host has no marks, and needs the room.
        let is_unsettled = may_get_late_file(copy, cluster.now());
        if is_unsettled && !copy.is_on_host() {
            continue;
        }

        if let Some(place) = &copy.place {
            if broken_places.contains(place.name()) {
                continue;
            }
            if let Err(err) = delete_file(cluster, place, copy.file_name()).await {
                warn!(backup, item, %err, "cannot delete an old backup: trying again after the next one");
                broken_places.insert(place.name());
                continue;
            }
        }

        match copy.snapshot_in_bucket() {
            Some((snapshot, _)) => by_repository.entry(&snapshot.repository).or_default().push(copy),
            None if is_unsettled => {}
            None => record_removal(cluster, copy, is_expired).await?,
        }
    }

    // The files of these copies are gone, so no bootstrap chooses them any more. Their rows stay until their data is gone too.
    for (repository, removed) in by_repository {
        if is_backup_waiting(cluster).await? {
            break;
        }
        if let Err(err) = cluster.forget_snapshots(&removed, &all).await {
            warn!(repository, %err, "cannot delete old snapshots: trying again after the next backup");
            continue;
        }
        for copy in removed {
            record_removal(cluster, copy, expired.contains(&(&copy.summary.item, &copy.summary.backup))).await?;
        }
    }
    Ok(())
}

async fn find_expired<'a>(cluster: &impl Cluster, all: &'a [StoredCopy]) -> Result<CopyIds<'a>> {
    let settings = cluster.settings().await?;
    let present = cluster.present_items().await?;

    let mut by_item: BTreeMap<&str, Vec<&StoredCopy>> = BTreeMap::new();
    for copy in all {
        by_item.entry(&copy.summary.item).or_default().push(copy);
    }
    // Any other item is in the platform's server, or was deleted before it got a file of its own.
    by_item.retain(|item, copies| present.contains(*item) || copies.iter().any(|copy| copy.owns_its_file()));

    let mut histories = BTreeMap::new();
    for (item, copies) in &by_item {
        histories.insert(*item, history(copies, present.contains(*item)));
    }
    let mut expired = retention::expired(&histories, &settings, cluster.now());

    for copies in by_item.values() {
        spare_good_copies(cluster, copies, &mut expired).await?;
    }
    Ok(expired)
}

/// Keeps an item's older good copies unless the newest one is really there. Its file may have vanished since the last audit.
async fn spare_good_copies<'a>(
    cluster: &impl Cluster,
    copies: &[&'a StoredCopy],
    expired: &mut CopyIds<'a>,
) -> Result<()> {
    let good: Vec<&StoredCopy> = copies.iter().copied().filter(|copy| copy.summary.state == CopyState::Good).collect();
    let Some((newest, older)) = good.split_first() else { return Ok(()) };
    let older: CopyIds<'a> = older.iter().map(|copy| (&*copy.summary.item, &*copy.summary.backup)).collect();
    if older.is_disjoint(expired) {
        return Ok(());
    }

    match cluster.has_file(newest).await {
        Ok(true) => return Ok(()),
        Ok(false) => cluster.set_missing(newest.file_name(), true).await?,
        Err(err) => warn!(item = newest.summary.item, %err, "cannot find the last good copy: keeping the older ones"),
    }
    expired.retain(|id| !older.contains(id));
    Ok(())
}

fn may_get_late_file(copy: &StoredCopy, now: DateTime<Utc>) -> bool {
    let BackupCopy { state, error, created_at, .. } = &copy.summary;
    let may_get_mark = *state == CopyState::Unproven && !copy.is_on_host();
    let is_recent = created_at.0 > Some(now - LATE_FILE_WINDOW);
    error == INTERRUPTED && is_recent && (*state == CopyState::Failed || may_get_mark)
}

pub(super) async fn delete_file(cluster: &impl Cluster, place: &BackupLocation, name: FileName<'_>) -> Result<()> {
    match place {
        BackupLocation::Host(host) => cluster.delete_on_host(host, name).await,
        BackupLocation::Bucket(destination) => {
            // In this order, no copy loses its mark and passes for a usable one.
            cluster.delete_object(destination, &name.in_bucket()).await?;
            cluster.delete_object(destination, &name.mark()).await
        }
    }
}

/// A failed copy stays listed with its reason until it expires.
async fn record_removal(cluster: &impl Cluster, copy: &StoredCopy, is_expired: bool) -> Result<()> {
    if is_expired {
        cluster.delete_record(copy.file_name()).await
    } else {
        cluster.set_place(copy.file_name(), None).await
    }
}

fn history<'a>(copies: &[&'a StoredCopy], is_present: bool) -> History<'a> {
    // The records learn only with the next backup that an item is back.
    let gone_since = copies.iter().find_map(|copy| copy.gone_since).filter(|_| !is_present);
    let mut history = History { gone_since, ..History::default() };
    let last_good = copies.iter().find(|copy| copy.summary.state == CopyState::Good);
    history.last_good_archive = last_good.filter(|copy| !copy.owns_its_file()).map(|copy| &*copy.summary.backup);

    for copy in copies.iter().filter(|copy| copy.owns_its_file() && copy.summary.state != CopyState::Writing) {
        history.copies.push((&copy.summary, copy.is_on_host()));
    }
    history.needs_room = history.copies.first().is_some_and(|(last, _)| last.error.starts_with(NO_ROOM));
    history
}
