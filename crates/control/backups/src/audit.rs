//! Notices the files of backups and copies that have vanished, and those that have come back.

use std::collections::{BTreeMap, BTreeSet};

use flynn_background::Outcome;
use flynn_core::ApiState;
use flynn_destination::Bucket;
use flynn_destination::restic::Snapshot;
use flynn_store::Result;
use flynn_types::backup::{CopyState, Destination};
use tracing::warn;

use crate::copies::{self, StoredCopy};
use crate::location::BackupLocation;

/// Needs no lock, because two controllers come to the same result.
pub(crate) async fn pass(api: ApiState) -> Result<Outcome> {
    // The records of a restored cluster are still those of the old one.
    let copies = copies::list(&mut *api.sql().await?, None).await?;
    if !copies.is_empty() && flynn_instances::is_bootstrapped(&api).await? {
        check(&api, copies).await?;
    }
    Ok(Outcome::Done)
}

pub(crate) async fn check_files(api: &ApiState) -> Result<()> {
    let copies = copies::list(&mut *api.sql().await?, None).await?;
    check(api, copies).await
}

/// The records are read first, so each of their files was complete before its bucket is listed.
async fn check(api: &ApiState, mut copies: Vec<StoredCopy>) -> Result<()> {
    copies.retain(StoredCopy::owns_its_file);
    copies.retain(|copy| copy.summary.state.has_data() || copy.summary.state == CopyState::Missing);

    let mut listings = BTreeMap::new();
    for copy in &copies {
        let name = copy.file_name();
        // A place that does not answer says nothing about its files.
        let is_missing = match &copy.place {
            Some(BackupLocation::Bucket(destination)) => {
                if !listings.contains_key(&destination.url) {
                    listings.insert(&destination.url, list(destination).await);
                }
                // The next backup notices any other loss in a repository, which takes restic to find.
                let mut required = vec![name.in_bucket()];
                required.extend(copy.snapshot.iter().flat_map(Snapshot::required_objects));
                listings[&destination.url].as_ref().map(|names| !required.iter().all(|name| names.contains(name)))
            }
            Some(host) => host.read(api, name).await.ok().map(|file| file.is_none()),
            None => None,
        };

        if let Some(is_missing) = is_missing
            && is_missing != (copy.summary.state == CopyState::Missing)
        {
            copies::set_missing(&mut *api.sql().await?, name, is_missing).await?;
        }
    }
    Ok(())
}

async fn list(destination: &Destination) -> Option<BTreeSet<String>> {
    let listing = async { Bucket::open(destination)?.list_backups_and_copies().await }.await;
    listing.inspect_err(|err| warn!(url = destination.url, %err, "cannot look for missing backups")).ok()
}
