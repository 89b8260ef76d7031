//! The names of backups in a bucket, which are all that a lost cluster leaves of their records.
//!
//! An id is `TIME-WRITER`, such as `2026-12-28_030000-4f2a9c`. Each cluster, also a restored one, is another writer.
//!
//! ```text
//! backups/ID.tar.age       the platform, and the list of the other items
//! backups/ID.good          all items were tried, and the platform has passed its proof
//! interim/ID.tar.age       the platform between two backups, with an id such as `TIME-interim-WRITER`
//! interim/ID.good          the items that were new have a copy, and the platform has passed its proof
//! items/ITEM/ID.tar.age    the copy of a database or a volume, by the id of its resource or volume
//! items/ITEM/ID.unproven   that copy has failed its proof, or is not exact
//! items/ITEM/restic/ID/    the repository with the files of a large volume, which the backup ID has begun
//! ```

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use flynn_types::id::is_path_safe;

use crate::copies::Candidate;

pub(crate) const FOLDER: &str = "backups";
pub(crate) const ITEMS_FOLDER: &str = "items";
pub(crate) const INTERIM_FOLDER: &str = "interim";
const GOOD_SUFFIX: &str = ".good";
const ARCHIVE_SUFFIX: &str = ".tar.age";
pub(crate) const TIME_FORMAT: &str = "%F_%H%M%S";

pub fn interim_id(time: DateTime<Utc>, writer: &str) -> String {
    format!("{}-interim-{writer}", time.format(TIME_FORMAT))
}

/// Interim copies have a folder of their own, so that no release takes one for a backup.
fn folder_of(id: &str) -> &'static str {
    if id.contains("-interim-") { INTERIM_FOLDER } else { FOLDER }
}

pub fn archive(id: &str) -> String {
    format!("{}/{id}{ARCHIVE_SUFFIX}", folder_of(id))
}

/// This object exists once the backup has passed its proof.
pub fn proof(id: &str) -> String {
    format!("{}/{id}{GOOD_SUFFIX}", folder_of(id))
}

pub fn copy(id: &str, item: &str) -> String {
    format!("{ITEMS_FOLDER}/{item}/{id}{ARCHIVE_SUFFIX}")
}

pub fn unproven_mark(id: &str, item: &str) -> String {
    format!("{ITEMS_FOLDER}/{item}/{id}.unproven")
}

/// Returns the folder of the repository that the backup `id` begins for a large volume.
pub fn repository(id: &str, item: &str) -> String {
    format!("{ITEMS_FOLDER}/{item}/restic/{id}")
}

pub(crate) fn is_repository(folder: &str) -> bool {
    let parts: Vec<_> = folder.split('/').collect();
    matches!(parts[..], [ITEMS_FOLDER, item, "restic", id] if is_path_safe(item) && is_path_safe(id))
}

/// Returns the id under which a host keeps the copy of an item. Hosts have no folders for items.
pub fn on_host(id: &str, item: &str) -> String {
    format!("{id}.{item}")
}

fn id_of(name: &str) -> Option<&str> {
    name.rsplit('/').next()?.strip_suffix(ARCHIVE_SUFFIX)
}

pub fn writer_of(id: &str) -> &str {
    id.rsplit('-').next().unwrap_or_default()
}

/// Returns the ids of the backups that have both their archive and their proof, from a listing of their folder.
pub fn good_backups(listing: &BTreeSet<String>) -> Vec<String> {
    let ids = listing.iter().filter_map(|name| id_of(name));
    ids.filter(|id| listing.contains(&proof(id))).map(str::to_owned).collect()
}

/// Returns the copies in the listing of an item's folder that come from the same cluster as the backup `id`.
///
/// A rehearsal has the same items as the real cluster, but not their later data.
pub fn candidates(listing: &BTreeSet<String>, id: &str, item: &str) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    for backup in listing.iter().filter_map(|name| id_of(name)) {
        if writer_of(backup) == writer_of(id) {
            let is_usable = !listing.contains(&unproven_mark(backup, item));
            candidates.push(Candidate { backup: backup.to_owned(), is_usable });
        }
    }
    candidates
}

/// Returns the newest id, unless its writer has worked side by side with another one. One of those two clusters is probably a
/// rehearsal, whose backups lack the real data. The error then has the newest id of each.
pub(crate) fn newest(mut ids: Vec<String>) -> Result<Option<String>, [String; 2]> {
    ids.sort();
    let Some(newest) = ids.pop() else { return Ok(None) };
    let has_same_writer = |id: &&String| writer_of(id) == writer_of(&newest);

    let mut earlier = ids.iter().rev().skip_while(has_same_writer);
    match earlier.next() {
        Some(other) if earlier.any(|id| has_same_writer(&id)) => Err([newest, other.clone()]),
        _ => Ok(Some(newest)),
    }
}

#[cfg(test)]
mod tests {
    fn newest(ids: &str) -> Result<Option<String>, [String; 2]> {
        super::newest(ids.split_whitespace().map(str::to_owned).collect())
    }

    #[test]
    fn a_successors_backup_is_taken_but_not_that_of_a_rehearsal_beside_the_real_cluster() {
        assert_eq!(newest(""), Ok(None));
        assert_eq!(newest("3-next 1-lost 4-next 2-lost"), Ok(Some("4-next".into())));
        assert_eq!(newest("1-real 2-copy 3-real 4-copy"), Err(["4-copy".into(), "3-real".into()]));
    }
}
