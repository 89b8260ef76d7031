//! Keeps the numbered history of an app's releases. The caller holds the app's lock.
//!
//! **Invariant:** entries serve in the order of their numbers, so the newest one that has served is the current one.

mod description;

pub(crate) use description::variables;

use flynn_store as store;
use flynn_store::{DeploymentUuid, HasUuid as _, ReleaseUuid, Result};
use flynn_types::controller::{App, HistoryEntry, Release, ReleaseStatus};
use sqlx::PgConnection;

use crate::app_data::AppData;
use crate::audit;

/// Adds an entry for each release that has none, including those that an earlier version has created or deployed.
pub async fn catch_up(sql: &mut PgConnection, app: &App) -> Result<()> {
    let app_id = app.uuid()?;
    for missing in store::history::missing(sql, app_id).await? {
        let data = AppData::of(sql, app).await?;
        let before = match store::history::serving(sql, app_id).await? {
            Some(id) => data.add_to(store::release::get_including_deleted(sql, id).await?),
            None => data.add_to(Release::default()),
        };
        let release = data.add_to(store::release::get(sql, missing.release_id).await?);

        let entry = HistoryEntry {
            description: description::of(&before, &release),
            status: if missing.has_served { ReleaseStatus::Replaced } else { ReleaseStatus::Created },
            author: missing.author,
            created_at: release.created_at,
            release_id: release.id,
            number: store::history::next_number(sql, app_id).await?,
        };
        store::history::insert(sql, app_id, &entry, missing.deployment_id).await?;
    }

    if let Ok(current) = ReleaseUuid::parse(&app.release_id) {
        record_switch(sql, app, current).await?;
    }
    Ok(())
}

/// Records that a deployment begins. Returns its entry, or `None` if the release is the current one.
pub async fn record_deployment(
    sql: &mut PgConnection,
    app: &App,
    release: ReleaseUuid,
    deployment: DeploymentUuid,
) -> Result<Option<HistoryEntry>> {
    let Some(entry) = entry_to_serve(sql, app, release).await? else { return Ok(None) };
    store::history::set_deployment(sql, app.uuid()?, entry.number, deployment).await?;
    Ok(Some(entry))
}

/// Records that a release becomes the current one. Returns its entry, or `None` if nothing changes.
pub async fn record_switch(sql: &mut PgConnection, app: &App, release: ReleaseUuid) -> Result<Option<HistoryEntry>> {
    let Some(entry) = entry_to_serve(sql, app, release).await? else { return Ok(None) };
    store::history::mark_served(sql, app.uuid()?, entry.number).await?;
    Ok(Some(entry))
}

/// Returns the release's own entry if that has not had its turn yet, and otherwise a new entry.
async fn entry_to_serve(sql: &mut PgConnection, app: &App, release: ReleaseUuid) -> Result<Option<HistoryEntry>> {
    let app_id = app.uuid()?;
    if store::history::serving(sql, app_id).await? == Some(release) {
        return Ok(None);
    }

    let own = store::history::list(sql, app_id, Some(release)).await?;
    let served = store::history::serving_number(sql, app_id).await?;
    let is_open = |entry: &&HistoryEntry| entry.number > served && entry.status != ReleaseStatus::Failed;
    if let Some(entry) = own.first().filter(is_open) {
        return Ok(Some(entry.clone()));
    }

    let description = match own.last() {
        Some(first) if first.number < served => format!("Rollback to v{}", first.number),
        Some(first) => format!("Deploy v{} again", first.number),
        None => "Deploy the release of another app".to_owned(),
    };
    let number = store::history::next_number(sql, app_id).await?;
    let entry = HistoryEntry {
        number,
        release_id: release.to_string(),
        description,
        author: audit::author(),
        ..HistoryEntry::default()
    };
    store::history::insert(sql, app_id, &entry, None).await?;
    Ok(Some(entry))
}
