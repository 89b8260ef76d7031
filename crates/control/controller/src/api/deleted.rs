//! Deleted apps and resources, which keep their data for a week.
//!
//! They are marked as deleted at once, exactly as earlier versions mark them, so no list and no check needs to know of them.
//!
//! **Invariant:** only a row of `deleted_objects` that is due leads to a purge, and such a row cannot be undeleted.

mod app;
mod purge;
mod resource;

pub(super) use app::{hide_app, purge_leftovers};
pub(crate) use purge::purge_deleted;
pub(super) use resource::keep_resource;

use axum::Json;
use axum::extract::{Path, State};
use chrono::TimeDelta;
use flynn_types::access::Action;
use flynn_types::deleted::{DeletedObject, Undeleted};
use sqlx::PgConnection;

use crate::api::endpoints::Endpoints;
use crate::auth::{Caller, Permission};
use crate::error::{Error, Result};
use crate::input::QueryInput;
use crate::state::ApiState;
use crate::store;
use crate::store::access::OwnedApp;
use crate::store::deleted::Deleted;

const KEPT_FOR: TimeDelta = TimeDelta::days(7);

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/deleted", Permission::AnyCaller, "The apps and resources that can be undeleted, newest first", list)
        .post("/deleted/{id}", Permission::AnyCaller, "Undelete an app or a resource", undelete)
        .parameter::<String>("as", "Another name for the app or the attachment")
        .delete("/deleted/{id}", Permission::AnyCaller, "Purge a deleted app or resource (asynchronous)", purge)
}

/// Wakes the tasks that an app's coming or going concerns.
pub(super) fn announce(api: &ApiState) {
    api.deletions_changed.notify_one();
    api.services_changed.notify_one();
    api.schedules_changed.notify_one();
    api.instances.wake();
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<DeletedObject>>> {
    let sql = &mut *api.sql().await?;
    let mut objects = Vec::new();
    for deleted in store::deleted::list(sql).await? {
        if caller.may(Action::Read, &store::access::get(sql, deleted.app_id).await?) {
            objects.push(deleted.object);
        }
    }
    Ok(Json(objects))
}

/// Undoing a deletion, or making it final, takes the same right as deleting.
async fn lock(sql: &mut PgConnection, caller: &Caller, id: &str) -> Result<(Deleted, OwnedApp)> {
    let deleted = store::deleted::lock(sql, store::parse_uuid(id)?).await?;
    let deleted = deleted.filter(|it| !it.is_due && !it.is_part_of_app).ok_or(Error::NotFound)?;
    let action = if deleted.is_app() { Action::Delete } else { Action::Deploy };
    let owner = caller.require(sql, action, &deleted.app_id.to_string()).await?;
    Ok((deleted, owner))
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Options {
    #[serde(rename = "as")]
    name: String,
}

async fn undelete(
    State(api): State<ApiState>,
    caller: Caller,
    Path(id): Path<String>,
    QueryInput(options): QueryInput<Options>,
) -> Result<Json<Undeleted>> {
    let task_api = api.clone();
    let undeleting = async move {
        let mut change = task_api.change().await?;
        let (deleted, owner) = lock(change.sql(), &caller, &id).await?;
        let usage = store::team::usage(change.sql(), &owner.team).await?;
        let (undeleted, resources) = match deleted.is_app() {
            true => app::undelete(&task_api, &mut change, deleted, &owner, options.name).await?,
            false => resource::undelete(&mut change, &deleted, &options.name).await?,
        };
        if caller.is_bound_by_teams() {
            crate::quota::check_growth_since(change.sql(), &owner.team, usage).await?;
        }

        // Last, because nothing here is undone if the request fails.
        for resource in &resources {
            resource::set_usable(&task_api, resource, true).await?;
        }
        change.commit().await?;
        announce(&task_api);
        Ok(Json(undeleted))
    };
    api.run_to_completion(undeleting).await
}

async fn purge(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<()> {
    let mut change = api.change().await?;
    let (deleted, _) = lock(change.sql(), &caller, &id).await?;
    store::deleted::make_due(change.sql(), deleted.id).await?;
    change.commit().await?;
    announce(&api);
    Ok(())
}
