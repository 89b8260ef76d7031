//! Apps.

use axum::extract::{Path, State};
use axum::{Extension, Json};
use flynn_database::tasks::{Start, Task};
use flynn_types::controller::{
    App, DEFAULT_DEPLOY_TIMEOUT, EventType, InvalidAppName, Strategy, app_meta, check_app_name,
};
use flynn_types::error::{ApiError, ErrorCode};
use flynn_types::id::AppId;
use tracing::warn;

use super::route;
use super::route::domain::MAX_LABEL_LEN;

use crate::api::endpoints::Endpoints;
use crate::api::platform_guard::PlatformGuard;
use crate::auth::Identity;
use crate::database::{Change, NewEvent, Op};
use crate::error::{Error, Result, forbidden, invalid};
use crate::input::{Input, RawBody, STRATEGIES, one_of};
use crate::state::ApiState;
use crate::{names, store};

/// A generated name may be taken, because restored clusters have names from other word lists.
const MAX_NAME_ATTEMPTS: u32 = 50;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps", "All apps, newest first", list)
        .post("/apps", "Create an app", create)
        .request::<App>()
        .get("/apps/{app}", "An app", read)
        .post("/apps/{app}", "Change strategy, metadata or deploy timeout of an app", update)
        .request::<App>()
        .delete("/apps/{app}", "Delete an app and its objects (asynchronous)", delete)
        .post("/apps/{app}/meta", "Change an app", update)
        .request::<App>()
        .put("/apps/{app}/name", "Rename an app, and add the route for its new name", rename)
        .request::<App>()
        .post("/apps/{app}/push", "An app, if the caller may push to it", read)
        .post("/apps/{app}/gc", "Delete old releases of an app (asynchronous)", collect_garbage)
}

async fn list(State(api): State<ApiState>) -> Result<Json<Vec<App>>> {
    Ok(Json(store::app::list(&mut *api.sql().await?).await?))
}

async fn read(State(api): State<ApiState>, Path(app): Path<String>) -> Result<Json<App>> {
    Ok(Json(store::app::get(&mut *api.sql().await?, &app).await?))
}

async fn create(State(api): State<ApiState>, Input(mut app): Input<App>) -> Result<Json<App>> {
    if !app.name.is_empty() {
        check_app_name(&app.name).map_err(|err: InvalidAppName| invalid("name", err.to_string()))?;
    }
    check_timeout(app.deploy_timeout)?;
    fill_defaults(&mut app);
    let mut change = api.change().await?;
    if app.name.is_empty() {
        app.name = generate_name(&api, &mut change).await?;
    }
    check_default_domain(&api, &mut change, &app).await?;
    if store::app::is_service_prefix_taken(change.sql(), app.service_prefix()).await? {
        // A renamed app still has the services of this name.
        app.meta.insert(app_meta::SERVICE_PREFIX.to_owned(), format!("{:.50}-{:.6}", app.name, app.id));
    }
    let created = store::app::insert(change.sql(), &app).await.map_err(|err| {
        if err.is_constraint("apps_name_idx") {
            already_exists(format!("application \"{}\" already exists", app.name))
        } else if err.is_constraint("apps_pkey") {
            already_exists(format!("an application with the id {} exists or existed", app.id))
        } else if matches!(err, Error::NotFound) {
            invalid("id", "must be a UUID")
        } else {
            err
        }
    })?;
    change.emit(event(&created).op(Op::Create));
    change.commit().await?;
    if route::default_domain(&api, &created).is_some() {
        let route = route::create_default(&api, &created).await;
        let _ = route.inspect_err(
            |err| warn!(%err, app = created.name, "cannot create the app's default route: add it with flynn route add"),
        );
    }
    Ok(Json(created))
}

/// Fails if the app's default domain would be invalid or belongs to another app.
async fn check_default_domain(api: &ApiState, change: &mut Change, app: &App) -> Result<()> {
    let Some(domain) = route::default_domain(api, app) else { return Ok(()) };
    if app.name.len() > MAX_LABEL_LEN {
        let text = format!("must have at most {MAX_LABEL_LEN} characters: it is a part of the address {domain}");
        return Err(invalid("name", text));
    }
    // A duplicate app name gets its own error from the insert.
    let is_taken = store::route::has_http(change.sql(), &domain, 0, "/", None).await?;
    if is_taken && !store::app::is_name_taken(change.sql(), &app.name).await? {
        return Err(already_exists(format!(
            "name {:?} cannot be used: {domain} is the address of another app",
            app.name
        )));
    }
    Ok(())
}

fn already_exists(message: String) -> Error {
    ApiError::new(ErrorCode::ObjectExists, message).into()
}

fn event(app: &App) -> NewEvent {
    NewEvent::new(EventType::App, &app.id, app).app_str(&app.id)
}

fn fill_defaults(app: &mut App) {
    if app.id.is_empty() {
        app.id = uuid::Uuid::new_v4().to_string();
    }
    if app.strategy.is_empty() {
        app.strategy = Strategy::OneByOne.as_str().to_owned();
    }
    if app.deploy_timeout == 0 {
        app.deploy_timeout = DEFAULT_DEPLOY_TIMEOUT;
    }
    app.meta.entry(app_meta::MAX_INACTIVE_RELEASES.to_owned()).or_insert_with(|| "10".to_owned());
}

fn check_timeout(seconds: i32) -> Result<()> {
    if seconds < 0 { Err(invalid("deploy_timeout", "must be a number of seconds, not below 0")) } else { Ok(()) }
}

async fn generate_name(api: &ApiState, change: &mut Change) -> Result<String> {
    for _ in 0..MAX_NAME_ATTEMPTS {
        let number = store::app::next_name_id(change.sql()).await?;
        let name = names::name(&api.config.name_seed, number);
        if !store::app::is_name_taken(change.sql(), &name).await? {
            return Ok(name);
        }
    }
    Err(invalid("name", "must be given: no name that could be made up is free"))
}

/// Fields that an app may have in an update; all but three are ignored.
const FIELDS: [&str; 9] =
    ["id", "name", "meta", "strategy", "release", "deploy_timeout", "created_at", "updated_at", "protected"];

async fn update(
    State(api): State<ApiState>,
    guard: PlatformGuard,
    Path(reference): Path<String>,
    Extension(identity): Extension<Identity>,
    body: RawBody,
) -> Result<Json<App>> {
    body.deny_unknown_fields(&FIELDS)?;
    let input: App = body.decode()?;
    let has = |field: &str| body.fields.get(field).is_some_and(|value| !value.is_null());
    let mut change = api.change().await?;
    let mut app = store::app::lock(change.sql(), &reference).await?;
    if has("strategy") {
        one_of("strategy", &input.strategy, &STRATEGIES)?;
        app.strategy = input.strategy;
    }
    if has("meta") {
        let changes = |key: &str| app.meta.get(key) != input.meta.get(key);
        if !identity.is_admin() && (changes(app_meta::SYSTEM) || changes(app_meta::CRITICAL)) {
            return Err(forbidden("changing the system app flags requires a cluster key"));
        }
        guard.check_meta(change.sql(), &app, &input.meta).await?;
        if input.meta.get(app_meta::MIN_UPTIME).is_some_and(|seconds| seconds.parse::<u16>().is_err()) {
            return Err(invalid("", format!("{} must be a number of seconds, such as 5", app_meta::MIN_UPTIME)));
        }
        let prefix = app.meta.remove_entry(app_meta::SERVICE_PREFIX);
        app.meta = input.meta;
        app.meta.remove(app_meta::SERVICE_PREFIX);
        app.meta.extend(prefix);
    }
    if has("deploy_timeout") {
        check_timeout(input.deploy_timeout)?;
        app.deploy_timeout = input.deploy_timeout;
    }
    let app = store::app::update(change.sql(), &app).await?;
    change.emit(event(&app).op(Op::Update));
    change.commit().await?;
    Ok(Json(app))
}

/// Everything else refers to the app by its id, and its services keep their names.
async fn rename(
    State(api): State<ApiState>,
    Path(reference): Path<String>,
    Extension(identity): Extension<Identity>,
    Input(App { name, .. }): Input<App>,
) -> Result<Json<App>> {
    if !identity.is_admin() {
        return Err(forbidden("renaming an app requires a cluster key"));
    }
    check_app_name(&name).map_err(|err| invalid("name", err.to_string()))?;
    let mut change = api.change().await?;
    let old = store::app::lock(change.sql(), &reference).await?;
    if old.is_system() {
        return Err(invalid("", format!("the platform knows the system app {} by its name", old.name)));
    }
    if store::app::is_name_taken(change.sql(), &name).await? {
        return Err(already_exists(format!("application \"{name}\" already exists")));
    }

    let mut app = App { name, ..old.clone() };
    app.meta.insert(app_meta::SERVICE_PREFIX.to_owned(), old.service_prefix().to_owned());
    store::app::record_former_name(change.sql(), &old).await?;
    let app = store::app::update(change.sql(), &app).await?;
    route::add_default(&api, &mut change, &app, route::default_domain(&api, &old)).await.map_err(|err| match err {
        Error::Api(err) if err.code == ErrorCode::Conflict => {
            already_exists(format!("another app has the address for the name {}: remove that route first", app.name))
        }
        err => err,
    })?;
    change.emit(event(&app).op(Op::Update));
    change.commit().await?;

    api.services_changed.notify_one();
    Ok(Json(app))
}

/// Enqueues the deletion for the worker.
async fn delete(State(api): State<ApiState>, guard: PlatformGuard, Path(reference): Path<String>) -> Result<()> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &reference).await?;
    guard.check_deletion(change.sql(), &app).await?;
    Task::AppDeletion(app).enqueue(change.sql(), Start::Now).await?;
    change.commit().await
}

async fn collect_garbage(State(api): State<ApiState>, Path(reference): Path<String>) -> Result<()> {
    let mut change = api.change().await?;
    let app = store::app::get(change.sql(), &reference).await?;
    Task::garbage_collection(&AppId::new(app.id)).enqueue(change.sql(), Start::Now).await?;
    change.commit().await
}
