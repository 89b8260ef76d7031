//! `flynn backup copies`, and what the other commands say about single copies.

use std::collections::BTreeSet;

use flynn_controller_client::Client;
use flynn_types::backup::{BackupCopy, CopyFilter, CopyState, ItemKind};
use flynn_types::resource::{ResourceType, format_value};

use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};

pub(super) async fn list(controller: &Client, app: Option<&str>, as_json: bool) -> Result<(), Failure> {
    let copies = match app {
        Some(app) => {
            // This request names an unknown app, whereas the next one would take it for an old cluster.
            controller.app_backups(app).await?;
            controller.app_backup_copies(app).await?
        }
        None => controller
            .backup_copies(&CopyFilter::default())
            .await
            .map_err(|err| Failure::from(err).hint("`flynn -a APP backup copies` lists those of one app"))?,
    };
    let copies = copies.ok_or_else(|| Failure::new("this cluster is too old for that: update it"))?;
    if as_json {
        return output::print_json(&copies);
    }

    let mut table = Table::with_header(["BACKUP", "STATE", "SIZE", "ITEM"]);
    for copy in &copies {
        let size = format_value(ResourceType::Memory, copy.size_bytes.cast_signed());
        table.row([copy.backup.clone(), copy.state.to_string(), size, copy.description.clone()].map(Cell::from));
    }
    table.print()?;

    print_problems(&copies);
    Ok(())
}

/// Prints the reason for each item whose last copy is not good, and what that copy lacks. Takes the copies newest first.
pub(super) fn print_problems(copies: &[BackupCopy]) {
    let mut seen = BTreeSet::new();
    for copy in copies.iter().filter(|copy| copy.state != CopyState::Writing) {
        if !seen.insert(&copy.item) {
            continue;
        }
        if !copy.error.is_empty() {
            output::message(&format!("The last copy of {} is not good: {}", copy.description, copy.error));
        }
        for omission in &copy.left_out {
            output::message(&format!("The last copy of {} lacks {omission}", copy.description));
        }
    }
}

/// Returns the ids of the backups whose copy of the platform has vanished.
pub(super) async fn missing_backups(controller: &Client) -> Result<Vec<String>, Failure> {
    let mut copies = controller.backup_copies(&CopyFilter::default()).await?.unwrap_or_default();
    copies.retain(|copy| copy.kind == ItemKind::Platform && copy.state == CopyState::Missing);
    Ok(copies.into_iter().map(|copy| copy.backup).collect())
}

/// Fails if a backup has a copy that is not good. The backup's list of what was left out has the reasons.
pub(super) async fn check_all_good(controller: &Client, backup: &str) -> Result<(), Failure> {
    let mut filter = CopyFilter::default();
    filter.backup = Some(backup.to_owned());
    let copies = controller.backup_copies(&filter).await?.unwrap_or_default();

    let failed: Vec<_> =
        copies.iter().filter(|copy| copy.state != CopyState::Good).map(|copy| &*copy.description).collect();
    if failed.is_empty() {
        return Ok(());
    }
    let failed = failed.join(", ");
    Err(Failure::new(format!("the backup {backup} has no good copy of {failed}; its other copies are good")))
}
