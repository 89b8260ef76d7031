//! Formations and their changes.

mod stream;

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::{ApiState, formations};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::{Error, HasUuid as _, ReleaseUuid, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{ExpandedFormation, Formation, ScaleRequest, ScaleRequestEvent};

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
    Ok(Json(formations::expand(&mut sql, active).await?).into_response())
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
        let expanded = formations::expand(&mut sql, vec![found]).await?;
        return Ok(Json(expanded.into_iter().next()).into_response());
    }
    Ok(Json(found.formation).into_response())
}

async fn set(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, release)): Path<(String, String)>,
    Input(formation): Input<Formation>,
) -> Result<Json<Formation>> {
    formations::set(&api, &caller, guard, &app, &release, formation).await.map(Json)
}

async fn delete(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, release)): Path<(String, String)>,
) -> Result<()> {
    formations::delete(&api, &caller, guard, &app, &release).await
}

async fn put_request(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, release)): Path<(String, String)>,
    Input(input): Input<ScaleRequestEvent>,
) -> Result<Json<ScaleRequest>> {
    flynn_core::workers::check_release(&api, &caller, &app, &release).await?;
    formations::request(&api, &caller, guard, &app, &release, input).await.map(Json)
}
