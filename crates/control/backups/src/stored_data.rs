//! Finds and opens what stored backups hold: the copy of one item, or a whole backup.

use std::collections::BTreeMap;
use std::sync::Arc;

use flynn_backup::complete::{self, PLATFORM};
use flynn_backup_plan::copies::{MISSING, StoredCopy, audit};
use flynn_core::ApiState;
use flynn_destination::copies::{Candidate, ItemData, assemble, choose};
use flynn_destination::members;
use flynn_destination::restic::{Repository, VolumeFiles};
use flynn_destination::streams::{self, Chunks};
use flynn_store::Result;
use flynn_types::backup::{BackupCopy, Contents, CopyState, ItemKind, LATEST};
use flynn_types::database::DatabaseLimits;
use flynn_types::error::ApiError;

use crate::damage::EARLIER_COPY;
use crate::driver::CopyDriver;
use crate::{copies, damage, location, restic_job};

/// Returns the copy that `reference` names among those of one item, which come newest first, or the reason why there is none.
fn select<'a>(copies: &[&'a BackupCopy], reference: &str) -> Result<&'a BackupCopy, String> {
    if reference != LATEST {
        return match copies.iter().find(|it| it.backup == reference) {
            Some(copy) if copy.state.has_data() => Ok(copy),
            Some(copy) => {
                let (state, error) = (copy.state, &copy.error);
                Err(format!("its copy in the backup {reference} is not usable ({state}): {error}. {EARLIER_COPY}"))
            }
            None => Err(format!("there is no backup {reference} of it: see `flynn backup copies`")),
        };
    }

    if let Some(copy) = copies.iter().find(|it| it.state.is_usable()) {
        return Ok(copy);
    }
    let newest = copies.iter().find(|it| it.state == CopyState::Unproven).or(copies.first());
    Err(match newest {
        Some(copy) if copy.state == CopyState::Unproven => {
            format!("there is no good backup of it: to try an unproven copy, name the backup {}", copy.backup)
        }
        Some(copy) if !copy.error.is_empty() => {
            format!("there is no good backup of it, and its last copy is not usable ({}): {}", copy.state, copy.error)
        }
        None => {
            "there is no good backup of it yet. `flynn backup run` makes one. For the data from before a restore or \
                 a move, name the previous resource, which `flynn resource -w` lists as OLD_…"
                .to_owned()
        }
        _ => "there is no good backup of it yet".to_owned(),
    })
}

/// Opens the file with the copy of an item. A file that turns out to be missing is recorded, and `latest` passes over it.
async fn open_file(api: &ApiState, item: &str, reference: &str) -> Result<Result<(StoredCopy, Chunks), String>> {
    // A file may have come back since the last audit, for example with its host.
    let mut copies = copies_of(api, item).await?;
    let mut has_audited = copies.iter().any(|copy| copy.summary.state == CopyState::Missing);
    if has_audited {
        check_files(api).await?;
        copies = copies_of(api, item).await?;
    }

    // The platform counts only after its proof, because the items of its backup are not complete before that.
    if item.is_empty() && reference == LATEST {
        copies.retain(|copy| copy.summary.state != CopyState::Stored);
    }

    loop {
        let summaries: Vec<_> = copies.iter().map(|copy| &copy.summary).collect();
        let backup = match select(&summaries, reference) {
            Ok(copy) => copy.backup.clone(),
            Err(reason) => return Ok(Err(reason)),
        };
        let copy = copies.iter_mut().find(|copy| copy.summary.backup == backup).expect("it was selected among them");
        if let Some(file) = read(api, copy).await? {
            return Ok(Ok((copy.clone(), file)));
        }

        (copy.summary.state, copy.summary.error) = (CopyState::Missing, MISSING.to_owned());
        if !std::mem::replace(&mut has_audited, true) {
            check_files(api).await?;
        }
    }
}

/// Only the controller's database can make this fail, so a client may try again.
async fn check_files(api: &ApiState) -> Result<()> {
    let checked = Box::pin(audit::check_files(&CopyDriver { api: api.clone() })).await;
    checked.map_err(|err| ApiError::unavailable(err.to_string()).into())
}

/// The platform has the empty id.
async fn copies_of(api: &ApiState, item: &str) -> Result<Vec<StoredCopy>> {
    let ids = [item.to_owned()];
    let mut copies = copies::list(&mut *api.sql().await?, (!item.is_empty()).then_some(&ids)).await?;
    copies.retain(|copy| copy.summary.item == item);
    Ok(copies)
}

async fn read(api: &ApiState, copy: &StoredCopy) -> Result<Option<Chunks>> {
    if let Some((snapshot, destination)) = copy.snapshot_in_bucket()
        && !Repository::open(destination, &snapshot.repository)?.has(snapshot).await?
    {
        return Ok(None);
    }
    match &copy.place {
        Some(place) => location::read(api, place, copy.file_name()).await,
        None => Ok(None),
    }
}

/// For a database in the platform's server, the data is the dump of that whole server.
async fn unpack(api: &ApiState, copy: &StoredCopy, file: Chunks) -> std::io::Result<ItemData> {
    match find_data(copy, file).await {
        Ok(ItemData { contents, data }) => Ok(ItemData { contents, data: damage::watch(api, copy, data) }),
        Err(err) => Err(damage::explain(api, copy, err).await),
    }
}

async fn find_data(copy: &StoredCopy, file: Chunks) -> std::io::Result<ItemData> {
    if copy.has_own_file {
        return ItemData::from_archive(file).await;
    }
    let member = complete::data_members(&copy.contents).next().unwrap_or_else(|| PLATFORM.to_owned());
    Ok(ItemData { contents: copy.contents.clone(), data: members::find(file, &member).await? })
}

/// Opens the copy of a resource. `reference` is the id of a backup, or `latest`.
pub(crate) async fn open_item(api: &ApiState, what: &str, item: &str, reference: &str) -> Result<ItemData> {
    let (copy, file) = require_file(api, what, item, reference).await?;
    Ok(unpack(api, &copy, file).await?)
}

/// Returns the limits that a database had in its newest copy, or the defaults if it has no copy.
pub(crate) async fn last_limits(api: &ApiState, resource_id: &str) -> Result<DatabaseLimits> {
    let copies = copies_of(api, resource_id).await?;
    let mut saved = copies.iter().flat_map(|copy| &copy.contents.databases);
    Ok(saved.find(|database| database.resource == resource_id).map(|database| database.limits).unwrap_or_default())
}

/// Like [`open_item`], for a volume.
pub(crate) async fn open_volume(api: &ApiState, item: &str, reference: &str) -> Result<(Contents, VolumeFiles)> {
    let (copy, file) = require_file(api, "volume", item, reference).await?;
    let ItemData { contents, data } = unpack(api, &copy, file).await?;
    let files = match copy.snapshot_in_bucket() {
        Some((snapshot, destination)) => VolumeFiles::Restic(snapshot.clone(), destination.clone()),
        None => VolumeFiles::Compressed(data),
    };
    Ok((contents, files))
}

async fn require_file(api: &ApiState, what: &str, item: &str, reference: &str) -> Result<(StoredCopy, Chunks)> {
    match open_file(api, item, reference).await? {
        Ok(opened) => Ok(opened),
        Err(reason) => {
            Err(ApiError::object_not_found(format!("cannot restore the {what} {item}, because {reason}")).into())
        }
    }
}

/// Returns a backup as one archive. With `app`, it has only the databases and volumes of the app that had this name.
pub(crate) async fn open_whole(api: &ApiState, reference: &str, app: Option<String>) -> Result<Chunks> {
    let (platform, archive) = match open_file(api, "", reference).await? {
        Ok(opened) => opened,
        Err(_) if reference == LATEST => {
            let text =
                "there is no good backup yet: `flynn backup` lists the attempts, and `flynn backup run` makes one";
            return Err(ApiError::object_not_found(text).into());
        }
        Err(_) => {
            let text = format!("there is no backup {reference} that can be read: see `flynn backup`");
            return Err(ApiError::object_not_found(text).into());
        }
    };

    let mut by_item: BTreeMap<String, Vec<StoredCopy>> = BTreeMap::new();
    for copy in copies::list(&mut *api.sql().await?, None).await? {
        if copy.summary.kind != ItemKind::Platform && copy.summary.state.has_data() {
            by_item.entry(copy.summary.item.clone()).or_default().push(copy);
        }
    }

    let named = Arc::new((reference != LATEST).then(|| reference.to_owned()));
    let archive = damage::watch(api, &platform, archive);
    let api = api.clone();
    Ok(assemble(platform.summary.backup, archive, app, move |item| {
        open_best(api.clone(), by_item.get(&item).cloned().unwrap_or_default(), named.clone())
    }))
}

async fn open_best(
    api: ApiState,
    mut copies: Vec<StoredCopy>,
    named: Arc<Option<String>>,
) -> std::io::Result<Option<(Candidate, ItemData)>> {
    loop {
        let mut candidates = Vec::new();
        for StoredCopy { summary, .. } in &copies {
            candidates.push(Candidate { backup: summary.backup.clone(), is_usable: summary.state.is_usable() });
        }
        let Some(chosen) = choose(candidates, named.as_deref()) else { return Ok(None) };

        let at = copies.iter().position(|copy| copy.summary.backup == chosen.backup).expect("it was chosen among them");
        let copy = copies.remove(at);
        let Some(file) = read(&api, &copy).await? else {
            copies::set_missing(&mut *api.sql().await?, copy.file_name(), true).await?;
            continue;
        };

        // A download must restore without the bucket.
        let mut item = unpack(&api, &copy, file).await?;
        if let Some((snapshot, destination)) = copy.snapshot_in_bucket() {
            item.data = streams::compress(restic_job::export(&api, snapshot, destination));
        }
        return Ok(Some((chosen, item)));
    }
}

#[cfg(test)]
mod tests {
    use CopyState::{Failed, Good, Missing, Stored, Unproven, Writing};

    use super::*;

    /// The backups are numbered from 0, newest first.
    fn selected(states: &[CopyState], reference: &str) -> Result<String, String> {
        let mut copies = Vec::new();
        for (number, state) in states.iter().enumerate() {
            let mut copy = BackupCopy::default();
            (copy.backup, copy.state, copy.error) = (number.to_string(), *state, "broken".to_owned());
            copies.push(copy);
        }
        select(&Vec::from_iter(&copies), reference).map(|copy| copy.backup.clone())
    }

    #[test]
    fn latest_is_the_newest_copy_that_is_complete_and_has_not_failed_its_proof() {
        assert_eq!(selected(&[Writing, Failed, Missing, Unproven, Good, Good], LATEST).unwrap(), "4");
        assert_eq!(selected(&[Stored, Good], LATEST).unwrap(), "0");
    }

    #[test]
    fn an_unproven_copy_is_restored_only_by_its_id() {
        assert!(selected(&[Failed, Unproven], LATEST).unwrap_err().ends_with("name the backup 1"));
        assert_eq!(selected(&[Failed, Unproven], "1").unwrap(), "1");
        let reason = selected(&[Failed, Good], "0").unwrap_err();
        assert!(reason.ends_with(&format!("(failed): broken. {EARLIER_COPY}")), "{reason}");
    }
}
