//! The audit log, and the records that a restore copies.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use flynn_core::ApiState;
use flynn_core::auth::{Caller, Permission};
use flynn_core::routes::dashboard;
use flynn_endpoints::{AccessRecords, Endpoints, Input};
use flynn_store as store;
use flynn_store::{Result, forbidden, invalid};
use flynn_types::access::AuditEntry;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/audit", Permission::AnyCaller, "The audit log, newest first", audit_log)
        .parameter::<String>("actor", "Only what this person did")
        .parameter::<String>("team", "Only entries of this team")
        .parameter::<String>("app", "Only entries of the app with this name")
        .parameter::<String>("kind", "change, reveal, login or refusal")
        .parameter::<String>("since", "A time in RFC 3339")
        .parameter::<i64>("before_id", "The last entry of the previous page")
        .parameter::<u32>("count", "The most entries to return, up to 1,000")
        .get("/access-records/{table}", Permission::Cluster, "A page of records for a restore", export)
        .parameter::<String>("after", "The last id of the previous page")
        .post("/access-records/{table}", Permission::Cluster, "Add the records of a backup", import)
        .request::<AccessRecords>()
}

async fn audit_log(
    State(api): State<ApiState>,
    caller: Caller,
    filter: Result<Query<store::audit::Filter>, QueryRejection>,
) -> Result<Json<Vec<AuditEntry>>> {
    caller.require_unlimited("read the audit log")?;
    let Query(filter) = filter.map_err(|err| invalid("", err.body_text()))?;
    let closed_teams: Vec<_> = caller.unmet_rules.keys().map(String::as_str).collect();
    Ok(Json(store::audit::list(&mut *api.sql().await?, &filter, caller.member(), &closed_teams).await?))
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Page {
    after: uuid::Uuid,
}

/// The records hold second factors, with which one administrator could pass for another.
fn require_key(caller: &Caller) -> Result<()> {
    if caller.is_revocable() { Err(forbidden("copying the records of people requires a cluster key")) } else { Ok(()) }
}

async fn export(
    State(api): State<ApiState>,
    caller: Caller,
    Path(table): Path<String>,
    Query(page): Query<Page>,
) -> Result<Json<AccessRecords>> {
    require_key(&caller)?;
    Ok(Json(AccessRecords { rows: store::access_records::export(&mut *api.sql().await?, &table, page.after).await? }))
}

async fn import(
    State(api): State<ApiState>,
    caller: Caller,
    Path(table): Path<String>,
    Input(records): Input<AccessRecords>,
) -> Result<()> {
    require_key(&caller)?;
    let mut change = api.change().await?;
    store::access_records::import(change.sql(), &table, &records.rows).await?;
    if table == "users" && !records.rows.is_empty() {
        dashboard::ensure(&api, &mut change).await?;
    }
    change.commit().await?;
    api.wakeups.projects.wake();
    Ok(())
}
