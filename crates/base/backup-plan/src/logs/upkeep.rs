//! Compares the archive of a server with the bucket, and deletes the objects that no time of the last week needs.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Result;

use chrono::{DateTime, TimeDelta, Utc};
use tracing::warn;
use uuid::Uuid;

use super::effects::Archive;
use super::record::{Archived, folder_of};
use super::times::{self, BaseCopy};

/// The last base copy before this time stays too, with its log.
pub const KEPT_TIME: TimeDelta = TimeDelta::days(7);
/// Meanwhile, a new object gets its record, the index in the bucket stops offering an expired one, and most replays end.
const DELETION_DELAY: TimeDelta = TimeDelta::minutes(50);

/// Remembers, for one server, since when each object has been useless.
#[derive(Default)]
pub struct Upkeep(BTreeMap<String, DateTime<Utc>>);

impl Upkeep {
    /// `is_logged` says whether the server still has the database of an app.
    pub async fn run(&mut self, archive: &impl Archive, instance: &str, is_logged: bool) -> Result<()> {
        // A base copy that has vanished must not replace an earlier one.
        let (mut records, listing) = compare(archive, instance).await?;
        let expired = expired(&records, is_logged, archive.now() - KEPT_TIME);

        // Without its record, a base copy offers no time.
        for base in &records {
            if base.is_base && expired.contains(&base.id) {
                archive.forget(base.id).await?;
            }
        }
        records.retain(|it| !it.is_base || !expired.contains(&it.id));

        // The pieces come last, because only their records show that a series is ours.
        let mut useless = Vec::new();
        for name in unrecorded(&listing, &records, &archive.writer().await?) {
            useless.push((name, None));
        }
        useless.extend(records.iter().filter(|it| expired.contains(&it.id)).map(|it| (it.object_name(), Some(it.id))));
        self.delete_after_delay(archive, useless).await
    }

    /// Takes the name of each object, with the id of its record.
    async fn delete_after_delay(&mut self, archive: &impl Archive, useless: Vec<(String, Option<Uuid>)>) -> Result<()> {
        let now = archive.now();
        let earlier = std::mem::take(&mut self.0);
        for (name, _) in &useless {
            self.0.insert(name.clone(), earlier.get(name).copied().unwrap_or(now));
        }

        for (name, record) in useless {
            if now - self.0[&name] < DELETION_DELAY {
                continue;
            }
            archive.delete_object(&name).await?;
            if let Some(id) = record {
                archive.forget(id).await?;
            }
        }
        Ok(())
    }
}

/// Records which objects have vanished or come back. Needs no lock, because two controllers come to the same result.
pub async fn check_objects(archive: &impl Archive, instance: &str) -> Result<()> {
    compare(archive, instance).await.map(drop)
}

/// Returns the updated records, and the names of the objects.
async fn compare(archive: &impl Archive, instance: &str) -> Result<(Vec<Archived>, BTreeSet<String>)> {
    // The records are read first, so each of their objects was complete before the bucket is listed.
    let mut records = archive.records(instance).await?;
    let listing = archive.list_objects(&folder_of(instance)).await?;

    for index in 0..records.len() {
        let base = &records[index];
        if !base.is_base {
            continue;
        }
        let usable_until = usable_until(base, &records, &listing);
        if usable_until != base.usable_until {
            warn!(instance, base = %base.id, ?usable_until, "objects of the archived log have vanished or come back");
            archive.set_usable_until(base.id, usable_until).await?;
            records[index].usable_until = usable_until;
        }
    }
    Ok((records, listing))
}

/// Returns the ids of the records that no time after `limit` needs.
fn expired(records: &[Archived], is_logged: bool, limit: DateTime<Utc>) -> BTreeSet<Uuid> {
    // After an outage of more than a week, the archiver may still continue this series.
    let newest_piece = records.iter().filter(|it| !it.is_base).max_by_key(|it| (it.at, it.position));
    let mut kept_series = BTreeSet::from_iter(newest_piece.filter(|_| is_logged).map(|piece| piece.series));
    kept_series.extend(records.iter().filter(|it| it.at >= limit).map(|it| it.series));

    // Each series begins with the last base copy that restores the limit, or the end of the series if that is earlier.
    let bases = times::base_copies(records);
    let mut first_bases = BTreeMap::new();
    for base in bases.iter().filter(|base| base.record.at < limit) {
        if base.last_time().is_some_and(|time| time >= limit || Some(time) == base.log_end) {
            first_bases.insert(base.record.series, (base.record.at, base.record.position));
        }
    }
    // Two controllers may have finished their base copies in another order than they began them.
    for BaseCopy { record: base, .. } in &bases {
        if let Some((_, position)) = first_bases.get_mut(&base.series).filter(|(at, _)| base.at >= *at) {
            *position = base.position.min(*position);
        }
    }

    let mut expired = BTreeSet::new();
    for record in records {
        let is_before_start = first_bases
            .get(&record.series)
            .is_some_and(|(at, position)| if record.is_base { record.at < *at } else { record.position <= *position });
        if is_before_start || !kept_series.contains(&record.series) {
            expired.insert(record.id);
        }
    }
    expired
}

/// Returns `None` if the bucket has the base copy and all of its log.
fn usable_until(base: &Archived, records: &[Archived], listing: &BTreeSet<String>) -> Option<DateTime<Utc>> {
    let mut reached = DateTime::UNIX_EPOCH;
    if !listing.contains(&base.object_name()) {
        return Some(reached);
    }
    for piece in times::pieces_after(records, base) {
        if !listing.contains(&piece.object_name()) {
            return Some(reached);
        }
        reached = piece.at;
    }
    None
}

/// Returns our objects that have no record, for example because their controller died after the upload.
///
/// An unknown series may belong to another cluster or key. It is useless only if we began it, and it has nothing but one piece.
fn unrecorded(listing: &BTreeSet<String>, records: &[Archived], writer: &str) -> Vec<String> {
    let recorded: BTreeSet<_> = records.iter().map(Archived::object_name).collect();
    let known_series: BTreeSet<_> = records.iter().map(|it| it.series).collect();

    let mut by_series: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for name in listing.difference(&recorded) {
        by_series.entry(name.rsplit('/').nth(1).unwrap_or_default()).or_default().push(name.clone());
    }
    by_series.retain(|series, names| {
        series.parse().is_ok_and(|id: Uuid| known_series.contains(&id))
            || (series.starts_with(writer) && names.len() == 1)
    });
    by_series.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_objects_of_another_cluster_or_key_stay() {
        let piece = Archived { instance: "db".to_owned(), ..Archived::default() };
        let orphan = format!("logs/db/{}/orphan", piece.series);
        let others = ["logs/db/bbb-1/piece", "logs/db/aaa-1/piece", "logs/db/aaa-2/piece", "logs/db/aaa-2/base"];

        let mut listing = BTreeSet::from(others.map(str::to_owned));
        listing.extend([piece.object_name(), orphan.clone()]);
        assert_eq!(unrecorded(&listing, &[piece], "aaa"), [&*orphan, "logs/db/aaa-1/piece"]);
    }

    #[test]
    fn a_series_expires_after_a_week_unless_its_server_may_continue_it() {
        let record = |id, is_base, position, day| Archived {
            id: Uuid::from_u128(id),
            is_base,
            position,
            at: DateTime::UNIX_EPOCH + TimeDelta::days(day),
            ..Archived::default()
        };
        // The last base copy restores nothing until a later piece has come.
        let bases = [record(1, true, 0, 1), record(2, true, 10, 2), record(3, true, 20, 4)];
        let records = [&bases[..], &[record(4, false, 10, 1), record(5, false, 25, 3)]].concat();

        let limit = DateTime::UNIX_EPOCH + TimeDelta::days(9);
        assert_eq!(expired(&records, true, limit), [1, 4].map(Uuid::from_u128).into());
        assert_eq!(expired(&records, false, limit).len(), 5);
    }
}
