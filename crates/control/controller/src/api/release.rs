//! Releases.

mod access;
mod delete;
mod privileges;
mod rules;
mod services;

pub(super) use access::TOOL_APPS;
pub(super) use privileges::Granted;

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use flynn_types::access::{Action, WithAuthor};
use flynn_types::controller::{App, AppRelease, EventType, NewJob, Release};
use flynn_types::error::{ApiError, ErrorCode};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::api::endpoints::Endpoints;
use crate::api::go_client;
use crate::api::platform_guard::PlatformGuard;
use crate::app_data::{AppData, attachments};
use crate::audit;
use crate::auth::{Authorized, Caller, Permission};
use crate::database::{Change, NewEvent};
use crate::error::{Error, Result, invalid};
use crate::history;
use crate::input::{Input, ReleaseRef};
use crate::input::{Page, QueryInput};
use crate::state::ApiState;
use crate::store::{self, AppUuid, ArtifactUuid, DeploymentUuid, HasUuid as _, ReleaseUuid};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/releases", Permission::AnyCaller, "All releases, newest first", list)
        .query::<Page>()
        .post("/releases", Permission::AnyCaller, "Create a release", create)
        .parameter::<String>("description", "The text for the history")
        .parameter::<bool>("restored", "Keeps the privileges that the release had elsewhere")
        .request::<Release>()
        .get("/releases/{id}", Permission::Release(Action::Read), "A release", read)
        .get("/apps/{app}/releases", Permission::App(Action::Read), "Releases of an app, newest first", list_of_app)
        .query::<Page>()
        .delete(
            "/apps/{app}/releases/{id}",
            Permission::App(Action::Deploy),
            "Delete a release and its unshared files",
            delete::delete,
        )
        .get(
            "/apps/{app}/release",
            Permission::AppOrTool(Action::Read, &TOOL_APPS),
            "The current release of an app",
            current,
        )
        .put(
            "/apps/{app}/release",
            Permission::App(Action::Deploy),
            "Set the current release without a deployment",
            set_current,
        )
        .forcible()
        .request::<ReleaseRef>()
}

async fn list(
    State(api): State<ApiState>,
    QueryInput(page): QueryInput<Page>,
    caller: Caller,
) -> Result<Json<Vec<Release>>> {
    let sql = &mut *api.sql().await?;
    let releases = store::release::list(sql).await?;
    Ok(Json(
        page.of(caller.filter(sql, releases, |release| vec![&release.app_id]).await?, |release| release.id.clone())?,
    ))
}

async fn read(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<Release>> {
    Ok(Json(store::release::get(&mut *api.sql().await?, ReleaseUuid::parse(&id)?).await?))
}

async fn list_of_app(
    State(api): State<ApiState>,
    QueryInput(page): QueryInput<Page>,
    Authorized(app): Authorized,
) -> Result<Json<Vec<WithAuthor<Release>>>> {
    let mut sql = api.sql().await?;
    Ok(Json(page.of(store::release::of_app(&mut sql, app.uuid()?).await?, |release| release.object.id.clone())?))
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Query(parameters): Query<BTreeMap<String, String>>,
    Input(release): Input<Release>,
) -> Result<Json<Release>> {
    let mut release = normalized(release)?;
    let uuid = |field: &'static str, text: &str| {
        text.parse::<Uuid>().map_err(|_| invalid(field, format!("must hold UUIDs, not {text:?}")))
    };
    let id = ReleaseUuid(if release.id.is_empty() { Uuid::new_v4() } else { uuid("id", &release.id)? });
    let app_id = AppUuid(uuid("app_id", &release.app_id)?);
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app_id.to_string()).await.map_err(|err| match err {
        Error::NotFound => invalid("app_id", format!("names no app: {app_id}")),
        err => err,
    })?;
    caller.require(change.sql(), Action::Deploy, &app.id).await?;
    go_client::unmask(change.sql(), &app, &mut release).await?;
    let artifacts =
        release.artifact_ids.iter().map(|id| uuid("artifacts", id).map(ArtifactUuid)).collect::<Result<Vec<_>>>()?;
    let current = current_of(change.sql(), &app).await?;
    let data = AppData::of(change.sql(), &app).await?;
    let present = data.add_to(current.clone().unwrap_or_default());
    if !access::fill_hidden(&mut release, &present) {
        audit::mark_harmless();
    }
    if !caller.is_admin() {
        access::check_host_access(&release, &present)?;
        super::artifact::check_usable(change.sql(), &caller, &app, &artifacts).await?;
    }
    audit::describe(access::describe(&present, &data.add_to(release.clone())));

    check(&release, current.as_ref())?;
    let new_services = services::added(&release, current.as_ref());
    if caller.is_bound_by_teams() || parameters.get("restored").is_none_or(|restored| restored != "true") {
        let granted = Granted::to(&app, current.as_ref());
        release
            .processes
            .iter()
            .try_for_each(|(kind, process)| granted.check(&format!("processes.{kind}."), process))?;
        services::check(change.sql(), &app, &new_services).await?;
        services::check_routes(change.sql(), &app, &new_services).await?;
    }
    let existing = store::artifact::lock_all(change.sql(), &artifacts).await?;
    if let Some(unknown) = artifacts.iter().find(|id| !existing.contains(id)) {
        return Err(invalid("artifacts", format!("name no artifact: {unknown}")));
    }
    store::release::insert(change.sql(), id, app_id, &release, &artifacts).await.map_err(|err| {
        if err.is_constraint("releases_pkey") {
            ApiError::new(ErrorCode::ObjectExists, format!("a release with the id {id} exists or existed")).into()
        } else if err.is_constraint("release_artifacts_pkey") {
            invalid("artifacts", "must not name one twice")
        } else {
            err
        }
    })?;
    history::catch_up(change.sql(), &app).await?;
    if let Some(description) = parameters.get("description").filter(|text| !text.is_empty()) {
        store::history::set_description(change.sql(), id, description).await?;
    }
    let created = store::release::get(change.sql(), id).await?;
    change.emit(NewEvent::new(EventType::Release, id, &created).app(app_id));
    change.commit().await?;
    if !new_services.is_empty() {
        api.services_changed.notify_one();
    }
    Ok(Json(created))
}

/// Returns the app's current release, if it has one.
pub(super) async fn current_of(sql: &mut PgConnection, app: &App) -> Result<Option<Release>> {
    match ReleaseUuid::parse(&app.release_id) {
        Ok(id) => Ok(Some(store::release::get_including_deleted(sql, id).await?)),
        Err(_) => Ok(None),
    }
}

/// Returns the environment of a system app, which is empty if the cluster lacks the app.
pub(super) async fn system_env(sql: &mut PgConnection, name: &str) -> Result<BTreeMap<String, String>> {
    match store::app::get(sql, name).await {
        Ok(app) if app.is_system() => Ok(current_of(sql, &app).await?.unwrap_or_default().env),
        Ok(_) | Err(Error::NotFound) => Ok(BTreeMap::new()),
        Err(err) => Err(err),
    }
}

/// Refuses a release that could never run.
fn check(release: &Release, current: Option<&Release>) -> Result<()> {
    rules::first_problem(release, current).map_or(Ok(()), |(field, reason)| Err(invalid(&field, reason)))
}

/// Refuses a one-off job that could never run.
pub(super) fn check_job(job: &NewJob) -> Result<()> {
    rules::first_job_problem(job).map_or(Ok(()), |(field, reason)| Err(invalid(&field, reason)))
}

/// Converts deprecated fields and fills in defaults.
fn normalized(mut release: Release) -> Result<Release> {
    if release.app_id.is_empty() {
        let text = r#"Required error. The data must be an object with "app_id" as one of its keys"#;
        return Err(invalid("", text));
    }
    if let Some(value) = release.env.get("") {
        let text = format!("you can't create an env var with an empty key (tried to set \"\"=\"{value}\")");
        return Err(invalid("env", text));
    }
    if release.artifact_ids.is_empty() && !release.artifact_id.is_empty() {
        release.artifact_ids.push(std::mem::take(&mut release.artifact_id));
    }
    for process in release.processes.values_mut() {
        process.normalize();
        for port in process.ports.iter_mut().filter(|port| port.proto.is_empty()) {
            port.proto = "tcp".to_owned();
        }
    }
    Ok(release)
}

async fn current(
    State(api): State<ApiState>,
    caller: Caller,
    headers: HeaderMap,
    Authorized(app): Authorized,
) -> Result<Json<Release>> {
    let mut sql = api.sql().await?;
    let mut release = store::release::get(&mut sql, ReleaseUuid::parse(&app.release_id)?).await?;
    if go_client::is_sender(&headers) {
        go_client::mask(&app, &mut release);
    }
    if app.is_system() && !caller.may(Action::Reveal, &store::access::get(&mut sql, app.uuid()?).await?) {
        audit::mark_harmless();
        return Ok(Json(access::as_tool(release, &caller)));
    }
    Ok(Json(AppData::of(&mut sql, &app).await?.add_to(release)))
}

async fn set_current(
    State(api): State<ApiState>,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Input(ReleaseRef { id, deployment }): Input<ReleaseRef>,
) -> Result<Json<Release>> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let release = of_app(&mut change, &app, &id.unwrap_or_default()).await?;
    guard.check_release(change.sql(), &app, &release).await?;
    if let Some(deployment) = deployment.filter(|id| !id.is_empty()) {
        let id = DeploymentUuid::parse(&deployment).map_err(|_| invalid("deployment", "must be a UUID"))?;
        // Cancelling locks the app too, so it cannot race with this check.
        if !store::deployment::is_in_progress(change.sql(), id, app.uuid()?).await? {
            return Err(ApiError::conflict(format!("deployment {id} is finished or cancelled")).into());
        }
    }
    make_current(&mut change, &app, &release).await?;
    change.commit().await?;
    Ok(Json(release))
}

/// A release that an app may run: its own, or one that it runs already.
pub(super) async fn of_app(change: &mut Change, app: &App, id: &str) -> Result<Release> {
    let unknown = || invalid("", format!("could not find release with ID {id}"));
    let release_id = ReleaseUuid::parse(id).map_err(|_| unknown())?;
    if !store::release::belongs_to(change.sql(), release_id, app.uuid()?).await? {
        return Err(unknown());
    }
    store::release::get(change.sql(), release_id).await
}

/// Sets the app's current release and emits the event.
pub(super) async fn make_current(change: &mut Change, app: &App, release: &Release) -> Result<()> {
    attachments::settle(change.sql(), app).await?;
    history::catch_up(change.sql(), app).await?;
    if let Some(entry) = history::record_switch(change.sql(), app, release.uuid()?).await? {
        change.log(&app.id, format!("v{} is the current release: {}", entry.number, entry.description));
    }

    let prev_release = current_of(change.sql(), app).await?;
    store::app::set_release(change.sql(), app.uuid()?, release.uuid()?).await?;
    let data = AppRelease { prev_release, release: Some(release.clone()) };
    change.emit(NewEvent::new(EventType::AppRelease, &release.id, &data).app_str(&app.id));
    Ok(())
}
