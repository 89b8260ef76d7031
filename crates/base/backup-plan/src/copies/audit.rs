//! Notices the files of backups and copies that have vanished, and those that have come back. Replaces lost marks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Result;

use flynn_destination::restic::Snapshot;
use flynn_types::backup::{CopyState, Destination, ItemKind};
use tracing::warn;

use super::effects::Cluster;
use super::record::{BackupLocation, StoredCopy};

/// Needs no lock, because two controllers come to the same result. Fails only if the records cannot be read or written.
pub async fn check_files(cluster: &impl Cluster) -> Result<()> {
    // The records are read first, so each of their files was complete before its bucket is listed.
    let mut copies = cluster.copies().await?;
    copies.retain(StoredCopy::owns_its_file);
    copies.retain(|copy| copy.summary.state.has_data() || copy.summary.state == CopyState::Missing);

    let mut listings = BTreeMap::new();
    for copy in &copies {
        // A place that does not answer says nothing about its files.
        let has_file = match &copy.place {
            Some(BackupLocation::Bucket(destination)) => {
                if !listings.contains_key(&destination.url) {
                    listings.insert(&destination.url, list(cluster, destination).await);
                }
                let Some(listing) = &listings[&destination.url] else { continue };
                check_in_bucket(cluster, copy, destination, listing).await
            }
            Some(BackupLocation::Host(_)) => {
                let Ok(has_file) = cluster.has_file(copy).await else { continue };
                has_file
            }
            None => continue,
        };

        if has_file == (copy.summary.state == CopyState::Missing) {
            cluster.set_missing(copy.file_name(), !has_file).await?;
        }
    }
    Ok(())
}

async fn list(cluster: &impl Cluster, destination: &Destination) -> Option<BTreeSet<String>> {
    let listing = cluster.list_objects(destination).await;
    listing.inspect_err(|err| warn!(url = destination.url, %err, "cannot look for missing backups")).ok()
}

/// Returns whether the bucket has the copy.
async fn check_in_bucket(
    cluster: &impl Cluster,
    copy: &StoredCopy,
    destination: &Destination,
    listing: &BTreeSet<String>,
) -> bool {
    // The next backup notices any other loss in a repository, which takes restic to find.
    let mut required = vec![copy.file_name().in_bucket()];
    required.extend(copy.snapshot.iter().flat_map(Snapshot::required_objects));
    if !required.iter().all(|name| listing.contains(name)) {
        return false;
    }

    // A bootstrap has only the marks. Without them, it would skip a good backup, or take a copy that has failed its proof.
    let marked_state = if copy.summary.kind == ItemKind::Platform { CopyState::Good } else { CopyState::Unproven };
    let mark = copy.file_name().mark();
    if copy.summary.state == marked_state
        && !listing.contains(&mark)
        && let Err(err) = cluster.write_mark(destination, &mark).await
    {
        warn!(mark, %err, "cannot replace a lost mark");
    }
    true
}
