//! Deleted apps and resources, which keep their data for a week.
//!
//! They are marked as deleted at once, exactly as earlier versions mark them, so no list and no check needs to know of them.
//!
//! **Invariant:** only a row of `deleted_objects` that is due leads to a purge, and such a row cannot be undeleted.

mod app;
mod resource;

pub use app::Parts;

use flynn_database::tasks::{Start, Task};
use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::deleted::Deleted;
use flynn_store::{Change, Error, HasUuid as _, Result};
use flynn_types::access::Action;
use flynn_types::controller::{App, Resource};
use flynn_types::deleted::Undeleted;
use sqlx::PgConnection;

use crate::auth::Caller;
use crate::operations;
use crate::platform_guard::PlatformGuard;
use crate::quota;
use crate::state::ApiState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// The app keeps its data for a week. A system app is purged anyway.
    Undoable,
    Purge,
}

/// Hides the app, or enqueues a deletion for the worker that cannot be undone.
pub async fn delete_app(api: &ApiState, guard: PlatformGuard, app: &App, deletion: Deletion) -> Result<()> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    operations::check_not_held(change.sql(), &app.id).await?;
    guard.check_deletion(change.sql(), &app).await?;

    if deletion == Deletion::Purge && !app.is_system() {
        app::purge_leftovers(change.sql(), &app).await?;
    }
    if deletion == Deletion::Purge || app.is_system() || store::app::is_being_deleted(change.sql(), app.uuid()?).await?
    {
        Task::AppDeletion(app).enqueue(change.sql(), Start::Now).await?;
    } else {
        app::hide_app(&mut change, &app).await?;
    }
    change.commit().await?;
    announce(api);
    Ok(())
}

/// Wakes the tasks that an app's coming or going concerns.
pub fn announce(api: &ApiState) {
    api.wakeups.deletions.wake();
    api.wakeups.services.wake();
    api.wakeups.schedules.wake();
    api.wakeups.instances.wake();
}

/// Undoing a deletion, or making it final, takes the same right as deleting.
async fn lock(sql: &mut PgConnection, caller: &Caller, id: &str) -> Result<(Deleted, OwnedApp)> {
    let deleted = store::deleted::lock(sql, store::parse_uuid(id)?).await?;
    let deleted = deleted.filter(|it| !it.is_due && !it.is_part_of_app).ok_or(Error::NotFound)?;
    let action = if deleted.is_app() { Action::Delete } else { Action::Deploy };
    let owner = caller.require(sql, action, &deleted.app_id.to_string()).await?;
    Ok((deleted, owner))
}

/// Brings an app or a resource back, under `name` unless that is empty. Also returns the resources whose credentials the caller
/// has to make work again before it commits.
pub async fn undelete(
    api: &ApiState,
    change: &mut Change,
    caller: &Caller,
    id: &str,
    name: String,
) -> Result<(Undeleted, Vec<Resource>)> {
    let (deleted, owner) = lock(change.sql(), caller, id).await?;
    let usage = store::team::usage(change.sql(), &owner.team).await?;

    let undeleted = if deleted.is_app() {
        app::undelete_app(api, change, deleted, &owner, name).await?
    } else {
        resource::undelete(change, &deleted, &name).await?
    };

    if caller.is_bound_by_teams() {
        quota::check_growth_since(change.sql(), &owner.team, usage).await?;
    }
    Ok(undeleted)
}

/// Has the data of a deleted app or resource purged in the background.
pub async fn purge(api: &ApiState, caller: &Caller, id: &str) -> Result<()> {
    let mut change = api.change().await?;
    let (deleted, _) = lock(change.sql(), caller, id).await?;
    store::deleted::make_due(change.sql(), deleted.id).await?;
    change.commit().await?;
    announce(api);
    Ok(())
}
