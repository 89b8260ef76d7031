//! Lists the copies of databases and volumes.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use flynn_backup_plan::copies::StoredCopy;
use flynn_core::ApiState;
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_operations::without_details;
use flynn_store as store;
use flynn_store::{HasUuid as _, Result};
use flynn_types::access::Action;
use flynn_types::backup::{AppBackup, BackupCopy, BackupState, CopyFilter, CopyState};
use flynn_types::controller::App;
use sqlx::PgConnection;

use crate::copies;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/backup-copies", Permission::Cluster, "The copies of all databases and volumes, newest first", list)
        .query::<CopyFilter>()
        .get(
            "/apps/{app}/backups",
            Permission::App(Action::Read),
            "The backups of an app, newest first",
            backups_of_app,
        )
        .get(
            "/apps/{app}/backup-copies",
            Permission::App(Action::Read),
            "The copies of an app's databases and volumes, newest first",
            list_of_app,
        )
}

async fn list(
    State(api): State<ApiState>,
    QueryInput(filter): QueryInput<CopyFilter>,
) -> Result<Json<Vec<BackupCopy>>> {
    let copies = copies::list(&mut *api.sql().await?, None).await?.into_iter().map(|copy| copy.summary);
    Ok(Json(copies.filter(|copy| filter.backup.as_ref().is_none_or(|id| *id == copy.backup)).collect()))
}

/// Returns the copies of the app's present resources, and of all volumes that it has had.
async fn of_app(sql: &mut PgConnection, app: &App) -> Result<Vec<StoredCopy>> {
    let mut items = copies::volumes_of_app(sql, &app.id).await?;
    items.extend(store::resource::of_app(sql, app.uuid()?).await?.into_iter().map(|resource| resource.id));
    copies::list(sql, Some(&items)).await
}

async fn list_of_app(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
) -> Result<Json<Vec<BackupCopy>>> {
    let sql = &mut *api.sql().await?;
    let may_reveal = caller.may(Action::Reveal, &store::access::get(sql, app.uuid()?).await?);

    let mut summaries = Vec::new();
    for StoredCopy { mut summary, has_own_file, .. } in of_app(sql, &app).await? {
        // A reason may quote rows. That of a shared archive may be about another app.
        if !has_own_file && !summary.error.is_empty() {
            summary.error = "its backup is not good: ask a cluster administrator".to_owned();
        } else if !may_reveal {
            summary.error = without_details(&summary.error).to_owned();
        }
        summaries.push(summary);
    }
    Ok(Json(summaries))
}

/// For an app, a backup is good if all copies that it has of the app's data are good.
async fn backups_of_app(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<AppBackup>>> {
    let mut backups: BTreeMap<String, AppBackup> = BTreeMap::new();
    for StoredCopy { summary, contents, .. } in of_app(&mut *api.sql().await?, &app).await? {
        if !summary.state.has_data() {
            continue;
        }

        let (id, created_at) = (summary.backup, summary.created_at);
        let new = AppBackup { id: id.clone(), state: BackupState::Good, created_at, ..AppBackup::default() };
        let backup = backups.entry(id).or_insert(new);
        if !summary.error.is_empty() {
            backup.state = BackupState::Unproven;
        } else if summary.state == CopyState::Stored && backup.state == BackupState::Good {
            backup.state = BackupState::Proving;
        }
        backup.resources.extend(contents.databases.into_iter().map(|saved| saved.resource));
        backup.volumes.extend(contents.volumes);
    }
    Ok(Json(backups.into_values().rev().collect()))
}
