//! The history of an app's releases.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Permission};
use flynn_core::releases::of_app;
use flynn_core::{ApiState, history};
use flynn_endpoints::{Endpoints, History, Input, Page, QueryInput};
use flynn_store as store;
use flynn_store::{HasUuid, Result};
use flynn_types::access::Action;
use flynn_types::controller::HistoryEntry;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/apps/{app}/history",
            Permission::App(Action::Read),
            "Numbered releases and rollbacks of an app, newest first",
            list,
        )
        .query::<Page>()
        .put("/apps/{app}/history", Permission::App(Action::Manage), "Replace the history by that of a backup", restore)
        .request::<History>()
        .put(
            "/apps/{app}/releases/{id}/failure",
            Permission::App(Action::Deploy),
            "Record that a release has failed outside of a deployment",
            mark_failed,
        )
}

async fn list(
    State(api): State<ApiState>,
    QueryInput(page): QueryInput<Page>,
    Authorized(app): Authorized,
) -> Result<Json<Vec<HistoryEntry>>> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    history::catch_up(change.sql(), &app).await?;
    let entries = store::history::list(change.sql(), app.uuid()?, None).await?;
    change.commit().await?;
    Ok(Json(page.of(entries, |entry| entry.number.to_string())?))
}

async fn restore(State(api): State<ApiState>, Authorized(app): Authorized, Input(saved): Input<History>) -> Result<()> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    store::history::clear(change.sql(), app.uuid()?).await?;
    for entry in &saved.entries {
        of_app(&mut change, &app, &entry.release_id).await?;
        store::history::insert(change.sql(), app.uuid()?, entry, None).await?;
    }
    change.commit().await
}

async fn mark_failed(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
) -> Result<()> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let release = of_app(&mut change, &app, &id).await?;
    history::catch_up(change.sql(), &app).await?;
    store::history::mark_failed(change.sql(), app.uuid()?, release.uuid()?).await?;
    change.commit().await
}
