//! Builds that run without a client, and the logs of all builds.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::Response;
use flynn_core::auth::{Authorized, Caller, Component, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input, QueryInput};
use flynn_http::Item;
use flynn_store as store;
use flynn_store::{AppUuid, HasUuid, Result, invalid};
use flynn_types::access::Action;
use flynn_types::error::ApiError;
use flynn_types::source::{
    Build, BuildAssignment, BuildOutput, BuildProgress, BuildState, Source, SourceKind, WAITING_PREFIX,
};
use flynn_types::team::TeamLimit;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{queue, source};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the followers of a queued build learn that it still waits.
const QUEUED_NOTICE_INTERVAL: Duration = Duration::from_secs(4);

type BuildPath = Path<(String, String)>;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/builds", Permission::App(Action::Read), "The last builds of an app, newest first", list)
        .post("/apps/{app}/builds", Permission::App(Action::Deploy), "Queue a build and its deployment", create)
        .request::<Source>()
        .get("/apps/{app}/builds/{id}", Permission::App(Action::Read), "A build", read)
        .delete("/apps/{app}/builds/{id}", Permission::App(Action::Deploy), "Cancel a build", cancel)
        .get("/apps/{app}/builds/{id}/log", Permission::App(Action::Read), "The log of a build as a stream", log)
        .response::<BuildOutput>()
        .post("/builds/claim", Permission::Platform, "Take the next queued build", claim)
        .parameter::<bool>("reserved", "Only of a team that has no running build from the queue")
        .get(
            "/apps/{app}/build-time-limit",
            Permission::App(Action::Read),
            "The minutes that a build of an app may take, or null",
            time_limit,
        )
        .post("/builds/{id}/progress", Permission::Platform, "Report on a build; returns whether to cancel it", report)
        .request::<BuildProgress>()
}

async fn list(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<Build>>> {
    Ok(Json(store::build::of_app(&mut *api.sql().await?, app.uuid()?).await?))
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Input(mut source): Input<Source>,
) -> Result<Json<Build>> {
    if source.kind == SourceKind::Push && caller.component() == Some(Component::Receiver) {
        audit::describe("Build pushed code".to_owned());
        return Ok(Json(store::build::insert(&mut *api.sql().await?, app.uuid()?, &source, &audit::author()).await?));
    }

    let mut change = api.change().await?;
    source.location = source.location.trim().to_owned();
    if source.kind == SourceKind::Git && source.location.is_empty() {
        let connection = store::repository::of_app(change.sql(), app.uuid()?).await?;
        let settings = connection
            .ok_or_else(|| invalid("", "the app is connected to no repository: name a git address"))?
            .settings;
        source.location = settings.url;
        if source.branch.is_empty() {
            source.branch = settings.branch;
        }
    }
    source::check(&source)?;

    audit::describe(format!("Deploy from the {} source {}", source.kind, source.location));
    let build = queue::enqueue(&mut change, app.uuid()?, &source, &audit::author()).await?;
    change.commit().await?;
    api.wakeups.builds.wake();
    Ok(Json(build))
}

async fn read(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): BuildPath,
) -> Result<Json<Build>> {
    Ok(Json(store::build::get(&mut *api.sql().await?, app.uuid()?, store::parse_uuid(&id)?).await?))
}

async fn cancel(State(api): State<ApiState>, Authorized(app): Authorized, Path((_, id)): BuildPath) -> Result<()> {
    let (mut change, id) = (api.change().await?, store::parse_uuid(&id)?);
    let build = store::build::get(change.sql(), app.uuid()?, id).await?;
    if !build.release.is_empty() && !build.state.has_ended() {
        return Err(ApiError::conflict(
            "the build is over and its release is starting: `flynn deployment cancel` returns to the previous release",
        )
        .into());
    }

    store::build::cancel(change.sql(), id).await?;
    change.commit().await
}

async fn log(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): BuildPath,
    headers: HeaderMap,
) -> Result<Response> {
    let (app_id, id) = (app.uuid()?, store::parse_uuid(&id)?);
    store::build::get(&mut *api.sql().await?, app_id, id).await?;
    let start = headers.get("last-event-id").and_then(|id| id.to_str().ok()?.parse::<u32>().ok()).map_or(0, i64::from);

    // After an error, the stream just ends, so that its client resumes it.
    Ok(flynn_http::sse_items(futures_util::stream::unfold(Some(start), move |position| {
        let api = api.clone();
        async move {
            let (data, end) =
                api.shutdown.run_until_cancelled(wait_for_output(&api, app_id, id, position?)).await?.ok()?;
            let next = data.ended.is_none().then_some(end);
            Some((Ok::<_, String>(Item { id: Some(end.to_string()), data }), next))
        }
    })))
}

async fn wait_for_output(api: &ApiState, app_id: AppUuid, id: Uuid, position: i64) -> Result<(BuildOutput, i64)> {
    let started_at = Instant::now();
    loop {
        // In this order, the output of a build that has ended is complete.
        let build = store::build::get(&mut *api.sql().await?, app_id, id).await?;
        let (mut text, end) = store::build::output(&mut *api.sql().await?, id, position).await?;

        let omitted = end - position - text.len() as i64;
        if omitted > 0 {
            text.insert_str(0, &format!("… {omitted} bytes are left out here …\n"));
        }
        if !text.is_empty() || build.state.has_ended() {
            return Ok((BuildOutput { ended: text.is_empty().then_some(build), text }, end));
        }
        if build.state == BuildState::Queued && started_at.elapsed() >= QUEUED_NOTICE_INTERVAL {
            return Ok((BuildOutput { text: format!("{WAITING_PREFIX}earlier builds to end\n"), ended: None }, end));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn time_limit(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Option<i64>>> {
    let sql = &mut *api.sql().await?;
    let team = store::access::get(sql, app.uuid()?).await?.team;
    Ok(Json(store::limit::of_team(sql, &team).await?.get(TeamLimit::BuildMinutes)))
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct ClaimOptions {
    reserved: bool,
}

async fn claim(
    State(api): State<ApiState>,
    QueryInput(options): QueryInput<ClaimOptions>,
) -> Result<Json<Option<BuildAssignment>>> {
    let mut change = api.change().await?;
    let Some(mut build) = store::build::claim(change.sql(), options.reserved).await? else { return Ok(Json(None)) };
    let app_id = AppUuid::parse(&build.app)?;
    let key_owner = store::preview::parent_of_build(change.sql(), app_id, &build.id).await?.unwrap_or(app_id);
    let connection = store::repository::of_app(change.sql(), key_owner).await?;
    change.commit().await?;

    let connection = connection.filter(|connection| connection.settings.url == build.source.location);

    // A tag must never stand in for the connected branch, because the branch's protection does not cover tags. A
    // connection may also name HEAD or a commit, which are no branches.
    let branch = &mut build.source.branch;
    if connection.as_ref().is_some_and(|connection| connection.settings.branch == *branch)
        && !branch.starts_with("refs/")
        && branch != "HEAD"
        && !(branch.len() >= 40 && branch.bytes().all(|byte| byte.is_ascii_hexdigit()))
    {
        branch.insert_str(0, "refs/heads/");
    }

    let access =
        connection.map(|connection| (connection.deploy_key.private.expose().clone(), connection.settings.known_hosts));
    let (ssh_key, known_hosts) = access.unwrap_or_default();
    Ok(Json(Some(BuildAssignment { build, ssh_key, known_hosts })))
}

async fn report(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    Input(progress): Input<BuildProgress>,
) -> Result<Json<bool>> {
    let is_cancelled = store::build::report(&mut *api.sql().await?, store::parse_uuid(&id)?, &progress).await?;
    if progress.state.has_ended() {
        api.wakeups.builds.wake();
    }
    Ok(Json(is_cancelled))
}
