//! Formations and their changes.

mod scale;
mod stream;

pub(super) use scale::{put_back, scale_to_zero};

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use flynn_types::access::Action;
use flynn_types::controller::{
    App, ExpandedFormation, Formation, Release, ScaleRequest, ScaleRequestEvent, ScaleRequestState,
};

use crate::api::endpoints::Endpoints;
use crate::api::platform_guard::PlatformGuard;
use crate::audit;
use crate::auth::{Authorized, Caller, Permission};
use crate::database::Change;
use crate::error::{Error, Result, invalid};
use crate::input::Input;
use crate::state::ApiState;
use crate::store::{self, HasUuid as _, ReleaseUuid};
use scale::FormationUpdate;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/formations", Permission::Cluster, "Active formations, or a stream of all", active_or_stream)
        .parameter::<bool>("active", "Must be true for a list")
        .parameter::<String>("since", "A stream starts with the changes after this time")
        .response::<Vec<ExpandedFormation>>()
        .get("/apps/{app}/formations", Permission::App(Action::Read), "Formations of an app", list)
        .get("/apps/{app}/formations/{release}", Permission::App(Action::Read), "A formation", read)
        .parameter::<bool>("expand", "Adds the app, the release and its artifacts")
        .response::<Formation>()
        .put(
            "/apps/{app}/formations/{release}",
            Permission::App(Action::Operate),
            "Set how many jobs of a release run",
            set,
        )
        .forcible()
        .request::<Formation>()
        .delete(
            "/apps/{app}/formations/{release}",
            Permission::App(Action::Operate),
            "Stop all jobs of a release",
            delete,
        )
        .forcible()
        .put(
            "/apps/{app}/scale/{release}",
            Permission::App(Action::Operate),
            "Create or finish a scale request, or report why it is pending",
            put_request,
        )
        .forcible()
        .request::<ScaleRequestEvent>()
}

type Parameters = BTreeMap<String, String>;

async fn active_or_stream(
    State(api): State<ApiState>,
    Query(parameters): Query<Parameters>,
    headers: HeaderMap,
) -> Result<Response> {
    if flynn_http::wants_events(&headers) {
        return Ok(stream::stream(api, parameters.get("since").cloned()));
    }
    if parameters.get("active").is_none_or(|active| active != "true") {
        return Err(invalid("", "must either request a stream or only active formations"));
    }
    let mut sql = api.sql().await?;
    let active = store::formation::active(&mut sql).await?;
    Ok(Json(store::formation::expand(&mut sql, active).await?).into_response())
}

async fn list(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<Formation>>> {
    let mut sql = api.sql().await?;
    Ok(Json(store::formation::of_app(&mut sql, app.uuid()?).await?))
}

async fn read(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, release)): Path<(String, String)>,
    Query(parameters): Query<Parameters>,
) -> Result<Response> {
    let mut sql = api.sql().await?;
    let found = store::formation::find(&mut sql, app.uuid()?, ReleaseUuid::parse(&release)?).await?;
    let found = found.filter(|stored| !stored.deleted).ok_or(Error::NotFound)?;
    if parameters.get("expand").is_some_and(|expand| expand == "true") {
        let expanded = store::formation::expand(&mut sql, vec![found]).await?;
        return Ok(Json(expanded.into_iter().next()).into_response());
    }
    Ok(Json(found.formation).into_response())
}

/// Locks the app and loads the release. Fails with 404 if either does not exist.
async fn lock_app_with_release(
    change: &mut Change,
    caller: &Caller,
    app: &App,
    release: &str,
) -> Result<(App, Release)> {
    let app = store::app::lock(change.sql(), &app.id).await?;
    let release = store::release::get(change.sql(), ReleaseUuid::parse(release)?).await?;

    // Scaling another release than the current one deploys its code, and makes its variables those of this app.
    if caller.is_bound_by_teams() && release.id != app.release_id {
        if !store::release::belongs_to(change.sql(), release.uuid()?, app.uuid()?).await? {
            return Err(Error::Concealed);
        }
        caller.require(change.sql(), Action::Deploy, &app.id).await?;
    }
    Ok((app, release))
}

fn describe(update: &FormationUpdate) {
    let counts = update.processes.iter().flatten().map(|(kind, count)| format!(" {kind}={count}"));
    audit::describe(format!("Scale{}", counts.collect::<String>()));
}

async fn set(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, release)): Path<(String, String)>,
    Input(formation): Input<Formation>,
) -> Result<Json<Formation>> {
    let mut change = api.change().await?;
    let (app, release) = lock_app_with_release(&mut change, &caller, &app, &release).await?;
    if release.artifact_ids.is_empty() {
        return Err(invalid("", "release is not deployable"));
    }
    // An empty formation scales every process type to zero.
    let mut processes = formation.processes;
    if processes.is_empty() {
        processes = release.processes.keys().map(|kind| (kind.clone(), 0)).collect();
    }
    let update =
        FormationUpdate { processes: Some(processes), tags: Some(formation.tags).filter(|tags| !tags.is_empty()) };
    describe(&update);
    scale::check(&api.config, &update, &release, "processes")?;
    guard.check_scale(&api, change.sql(), &app, &release, &update.as_formation()).await?;
    scale::check_quota(&mut change, &caller, &app, &release, &update).await?;
    scale::apply(&mut change, &app, &release, update).await?;
    let stored = store::formation::find(change.sql(), app.uuid()?, release.uuid()?).await?;
    change.commit().await?;
    stored.map(|stored| Json(stored.formation)).ok_or(Error::NotFound)
}

async fn delete(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, release)): Path<(String, String)>,
) -> Result<()> {
    let mut change = api.change().await?;
    let (app, release) = lock_app_with_release(&mut change, &caller, &app, &release).await?;
    let stopped = Formation {
        processes: release.processes.keys().map(|kind| (kind.clone(), 0)).collect(),
        ..Formation::default()
    };
    guard.check_scale(&api, change.sql(), &app, &release, &stopped).await?;
    if !scale_to_zero(&mut change, &app, &release).await? {
        return Err(Error::NotFound);
    }
    change.commit().await
}

async fn put_request(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, release)): Path<(String, String)>,
    Input(ScaleRequestEvent { request, error }): Input<ScaleRequestEvent>,
) -> Result<Json<ScaleRequest>> {
    let mut change = api.change().await?;
    let (app, release) = lock_app_with_release(&mut change, &caller, &app, &release).await?;
    let request = if request.state == ScaleRequestState::Pending && !error.is_empty() {
        scale::explain(&mut change, &app, &release, &request.id, error).await?
    } else if request.state == ScaleRequestState::Pending {
        let update = FormationUpdate { processes: request.new_processes, tags: request.new_tags };
        if update.processes.is_none() && update.tags.is_none() {
            return Err(invalid("", "scale request must have either processes or tags set"));
        }
        describe(&update);
        scale::check(&api.config, &update, &release, "new_processes")?;
        guard.check_scale(&api, change.sql(), &app, &release, &update.as_formation()).await?;
        scale::check_quota(&mut change, &caller, &app, &release, &update).await?;
        scale::apply(&mut change, &app, &release, update).await?
    } else {
        scale::finish(&mut change, &app, &release, &request).await?
    };
    change.commit().await?;
    Ok(Json(request))
}
