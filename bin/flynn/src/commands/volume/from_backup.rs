//! Restores the volumes of one job from a backup.

use std::collections::BTreeMap;

use flynn_controller_client::Client;
use flynn_types::backup::{BackupState, LATEST, SavedVolume};

use super::changes::switch;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

/// A volume in a backup.
#[derive(Clone)]
struct BackupCopy {
    backup: String,
    saved: SavedVolume,
}

pub(super) async fn restore(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let [reference, job] = ["--backup", "<job>"].map(|name| arguments.value(name).unwrap_or_default());
    let names = [job.to_owned(), format!("{job}.1")];
    let mut copies = copies_in(controller, app, reference).await?;
    copies.retain(|BackupCopy { saved, .. }| {
        saved.id == job || names.contains(&format!("{}.{}", saved.job_type, saved.number))
    });

    // Each path of the job has its own newest copy.
    let mut chosen = BTreeMap::new();
    for copy in &copies {
        chosen.entry(&copy.saved.path).or_insert(copy);
    }
    if chosen.is_empty() {
        return Err(Failure::new(format!("no backup {reference} has a volume of {job}: see `flynn -a {app} backup`")));
    }

    // An older backup may have a path that the job has given up since.
    let volumes = controller.app_volumes(app).await?;
    let present: Vec<_> = volumes.iter().filter(|it| it.owner().is_some_and(|owner| names.contains(&owner))).collect();
    let newest = chosen.values().map(|copy| &copy.backup).max();
    chosen.retain(|path, copy| Some(&copy.backup) == newest || present.iter().any(|it| it.path == **path));
    for volume in present.iter().filter(|it| !chosen.contains_key(&it.path)) {
        output::message(&format!(
            "{} is not restored, because it has no usable copy: see `flynn backup copies`.",
            volume.path
        ));
    }

    let mut restored = Vec::new();
    for BackupCopy { backup, saved } in chosen.values() {
        restored.push((controller.copy_saved_volume(app, backup, &saved.id).await?, saved.number));
    }
    for ((volume, _), BackupCopy { backup, .. }) in restored.iter().zip(chosen.values()) {
        let path = &volume.path;
        if arguments.has("--replace") {
            output::message(&format!("Restored the files of {path} from the backup {backup}."));
        } else {
            output::message(&format!("This detached volume has the files of {path} from the backup {backup}:"));
            output::print_line(&volume.id)?;
        }
    }

    for copy in chosen.values() {
        let Some(earlier) = copies.iter().find(|it| it.saved.path == copy.saved.path && it.saved.id != copy.saved.id)
        else {
            continue;
        };
        if !volumes.iter().any(|it| it.id == earlier.saved.id && it.decommissioned_at.is_none()) {
            name_earlier_volume(app, earlier);
        }
    }

    if arguments.has("--replace") {
        switch(controller, app, &restored).await?;
    }
    Ok(())
}

/// Returns the app's volumes in one backup, or for `latest` all usable copies. The newest come first.
async fn copies_in(controller: &Client, app: &str, reference: &str) -> Result<Vec<BackupCopy>, Failure> {
    let backups = controller.app_backups(app).await?;
    let states = controller.app_backup_copies(app).await?;

    let mut copies = Vec::new();
    for backup in backups {
        for saved in backup.volumes {
            let is_usable = match &states {
                Some(states) => {
                    states.iter().any(|it| it.backup == backup.id && it.item == saved.id && it.state.is_usable())
                }
                None => backup.state == BackupState::Good,
            };
            if backup.id == reference || (reference == LATEST && is_usable) {
                copies.push(BackupCopy { backup: backup.id.clone(), saved });
            }
        }
    }
    Ok(copies)
}

/// After the loss of its host, a job starts on an empty volume, which soon has the newest copy. A drain replaces a volume too,
/// so only the user knows which copy is the right one.
fn name_earlier_volume(app: &str, BackupCopy { backup, saved }: &BackupCopy) {
    output::message(&format!(
        "Until the backup {backup}, the job had another volume at {}. If that one was lost with its host, \
         run `flynn -a {app} volume restore --backup {backup} --replace {}`.",
        saved.path, saved.id
    ));
}
