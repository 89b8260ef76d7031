//! Loads the copy beside the live database.

use flynn_store::Result;
use flynn_types::controller::{App, Resource, ResourceAttachment};
use flynn_types::engine::TenantId;

use super::pause;
use crate::effects::{Effects, Transaction};
use crate::notes::Notes;

/// Ends with a resource that no app has. Its record keeps the password, which the operation's data must not hold.
pub(super) async fn run(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    if notes.copy_id.is_some() {
        return Ok(());
    }
    let copy = into_new_tenant(effects, &mut notes).await?;

    let mut transaction = effects.begin().await?;
    let (app, old) = check_unchanged(&mut *transaction, &notes).await?;
    notes.copy_id = Some(record(&mut *transaction, &app, &old, copy, &mut notes).await?);
    transaction.commit(&notes).await
}

/// Returns a resource that the caller has to [`record`] soon.
pub(super) async fn into_new_tenant(effects: &dyn Effects, notes: &mut Notes) -> Result<Resource> {
    let mut transaction = effects.begin().await?;
    let (_, old) = check_unchanged(&mut *transaction, notes).await?;
    let id = transaction.choose_tenant(notes, &old).await?;

    // The tenant is noted before it exists, so that the next attempt or the undo can have it removed at once.
    abandon_tenant(&mut *transaction, notes).await?;
    notes.tenant = Some(id.to_string());
    transaction.commit(notes).await?;

    effects.load(notes, &old.resource, id).await
}

/// Returns the id of the copy's resource.
pub(super) async fn record(
    transaction: &mut dyn Transaction,
    app: &App,
    old: &ResourceAttachment,
    copy: Resource,
    notes: &mut Notes,
) -> Result<String> {
    transaction.check_quota(app, notes).await?;
    notes.tenant = None;
    transaction.record_copy(app, old, copy).await
}

/// Locks the app, and fails if the copy could no longer replace the resource.
pub(super) async fn check_unchanged(
    transaction: &mut dyn Transaction,
    notes: &Notes,
) -> Result<(App, ResourceAttachment)> {
    let app = pause::lock_app(transaction).await?;
    let attachment = transaction.check_replaceable(&app, notes).await?;

    // The app keeps running while a restore loads.
    if !notes.is_restore() || notes.copy_id.is_some() {
        pause::check_still_stopped(transaction, &app, notes).await?;
    }
    Ok((app, attachment))
}

/// Undoes a load. A copy stays if an app has got it, because a job may have written to it.
pub(super) async fn discard(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    let mut transaction = effects.begin().await?;
    abandon_tenant(&mut *transaction, &mut notes).await?;

    if let Some(id) = notes.copy_id.take()
        && let Some(copy) = transaction.find_resource(&id).await?
        && copy.apps.is_empty()
    {
        transaction.delete_resource(&copy).await?;
    }
    transaction.commit(&notes).await
}

async fn abandon_tenant(transaction: &mut dyn Transaction, notes: &mut Notes) -> Result<()> {
    match notes.tenant.take().as_deref().and_then(TenantId::parse) {
        Some(id) => transaction.abandon_tenant(&id).await,
        None => Ok(()),
    }
}
