//! Apps.

use axum::Json;
use axum::extract::Query;
use axum::extract::State;
use flynn_database::tasks::{Start, Task};
use flynn_types::access::Action;
use flynn_types::access::{DEFAULT_TEAM, Role, WithAuthor};
use flynn_types::controller::{
    App, DEFAULT_DEPLOY_TIMEOUT, EventType, InvalidAppName, Strategy, app_meta, check_app_name,
};
use flynn_types::error::{ApiError, ErrorCode};
use flynn_types::id::AppId;
use tracing::warn;

use super::route::domain::MAX_LABEL_LEN;
use super::{deleted, route};
use crate::audit;
use crate::auth::{Authorized, Caller, Permission};
use crate::input::{Page, QueryInput};
use crate::store::HasUuid as _;

use crate::api::endpoints::Endpoints;
use crate::api::platform_guard::PlatformGuard;
use crate::database::{Change, NewEvent, Op};
use crate::error::{Error, Result, forbidden, invalid};
use crate::input::{Input, RawBody, STRATEGIES, one_of};
use crate::state::ApiState;
use crate::{names, store};

/// A generated name may be taken, because restored clusters have names from other word lists.
const MAX_NAME_ATTEMPTS: u32 = 50;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps", Permission::AnyCaller, "All apps, newest first", list)
        .query::<Page>()
        .post("/apps", Permission::AnyCaller, "Create an app", create)
        .parameter::<String>("team", "The team that owns the app")
        .request::<App>()
        .get("/apps/{app}", Permission::App(Action::Read), "An app", read)
        .post(
            "/apps/{app}",
            Permission::App(Action::Deploy),
            "Change strategy, metadata or deploy timeout of an app",
            update,
        )
        .forcible()
        .request::<App>()
        .delete("/apps/{app}", Permission::App(Action::Delete), "Delete an app and its objects (asynchronous)", delete)
        .parameter::<bool>("purge", "Deletes its data at once instead of in seven days")
        .forcible()
        .post("/apps/{app}/meta", Permission::App(Action::Deploy), "Change an app", update)
        .forcible()
        .request::<App>()
        .put(
            "/apps/{app}/name",
            Permission::App(Action::Manage),
            "Rename an app, and add the route for its new name",
            rename,
        )
        .request::<App>()
        .post("/apps/{app}/push", Permission::App(Action::Deploy), "An app, if the caller may push to it", check_push)
        .get("/apps/{app}/clone", Permission::App(Action::Reveal), "An app, if the caller may clone its code", read)
        .post(
            "/apps/{app}/gc",
            Permission::App(Action::Deploy),
            "Delete old releases of an app (asynchronous)",
            collect_garbage,
        )
}

async fn list(
    State(api): State<ApiState>,
    QueryInput(page): QueryInput<Page>,
    caller: Caller,
) -> Result<Json<Vec<App>>> {
    let apps = caller.apps(&mut *api.sql().await?, Action::Read).await?;
    Ok(Json(page.of(apps.into_iter().map(|owned| owned.app).collect(), |app: &App| app.id.clone())?))
}

async fn read(Authorized(app): Authorized) -> Result<Json<App>> {
    Ok(Json(app))
}

/// A receiver asks this many times during one push. The audit log gets the release that results.
async fn check_push(caller: Caller, Authorized(app): Authorized) -> Result<Json<WithAuthor<App>>> {
    audit::with(|draft| draft.is_due = false);
    Ok(Json(WithAuthor { object: app, author: caller.name }))
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct CreateOptions {
    team: String,
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Query(options): Query<CreateOptions>,
    Input(mut app): Input<App>,
) -> Result<Json<App>> {
    if !app.name.is_empty() {
        check_app_name(&app.name).map_err(|err: InvalidAppName| invalid("name", err.to_string()))?;
    }
    check_timeout(app.deploy_timeout)?;
    fill_defaults(&mut app);
    audit::describe("Create the app".to_owned());

    let mut change = api.change().await?;
    let team = team_for_new_app(change.sql(), &caller, options.team).await?;
    if !caller.is_admin() {
        check_system_flags(&App::default(), &app)?;
        check_name_is_not_reserved(&app.name)?;
        app.meta.remove(app_meta::SERVICE_PREFIX);
    }
    if app.name.is_empty() {
        app.name = generate_name(&api, &mut change).await?;
    }
    route::dashboard::give_way(&api, &mut change, &caller, &app).await?;
    check_default_domain(&api, &mut change, &app).await?;

    let rivals = store::access::of_service(change.sql(), &format!("{}-web", app.service_prefix())).await?;
    let has_rival =
        rivals.iter().any(|rival| !caller.may(Action::Deploy, rival) || ![&*team, ""].contains(&&*rival.team));
    if has_rival || store::app::is_service_prefix_taken(change.sql(), app.service_prefix()).await? {
        // A renamed app, or an app of another team, has the services of this name.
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
    store::access::update(change.sql(), created.uuid()?, &team, false).await?;
    caller.require(change.sql(), Action::Read, &created.id).await?;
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

/// Without a name, takes the caller's only team, or the default team. Earlier clients never send one.
async fn team_for_new_app(sql: &mut sqlx::PgConnection, caller: &Caller, mut team: String) -> Result<String> {
    if team.is_empty() {
        let mut own = store::team::names(sql).await?;
        let best_role = own.iter().filter_map(|name| caller.role_in_team(name)).max();
        let best_role = best_role.ok_or_else(|| {
            forbidden(
                "creating an app needs the role developer in a team, which its admins can grant, and no limited token",
            )
        })?;
        own.retain(|name| caller.role_in_team(name) >= Some(best_role.min(Role::Developer)));
        team = match &own[..] {
            [only] => only.clone(),
            _ if own.iter().any(|name| name == DEFAULT_TEAM) => DEFAULT_TEAM.to_owned(),
            _ => return Err(invalid("", format!("choose the app's team with --team: {}", own.join(", ")))),
        };
    }
    caller.require_in_team(sql, Role::Developer, &team).await.map_err(|err| err.naming("team", &team))?;
    Ok(team)
}

fn check_system_flags(old: &App, new: &App) -> Result<()> {
    if [app_meta::SYSTEM, app_meta::CRITICAL].iter().any(|key| old.meta.get(*key) != new.meta.get(*key)) {
        return Err(forbidden("changing the system app flags requires a cluster key"));
    }
    Ok(())
}

/// Clients and components find the platform's apps by name, also those that a cluster lacks.
pub(super) fn check_name_is_not_reserved(name: &str) -> Result<()> {
    if flynn_catalogue::Catalogue::own().component(name).is_some()
        || flynn_types::engine::InstanceName::parse(name).is_some()
    {
        return Err(invalid("name", format!("{name} belongs to the platform: choose another")));
    }
    Ok(())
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

pub(super) fn event(app: &App) -> NewEvent {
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
    Authorized(app): Authorized,
    caller: Caller,
    body: RawBody,
) -> Result<Json<App>> {
    body.deny_unknown_fields(&FIELDS)?;
    let input: App = body.decode()?;
    let has = |field: &str| body.fields.get(field).is_some_and(|value| !value.is_null());
    let mut change = api.change().await?;
    let mut app = store::app::lock(change.sql(), &app.id).await?;
    if has("strategy") {
        one_of("strategy", &input.strategy, &STRATEGIES)?;
        app.strategy.clone_from(&input.strategy);
    }
    if has("meta") {
        if !caller.is_admin() {
            check_system_flags(&app, &input)?;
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
    Authorized(app): Authorized,
    caller: Caller,
    Input(App { name, .. }): Input<App>,
) -> Result<Json<App>> {
    if !caller.is_admin() {
        check_name_is_not_reserved(&name)?;
    }
    check_app_name(&name).map_err(|err| invalid("name", err.to_string()))?;
    let mut change = api.change().await?;
    let old = store::app::lock(change.sql(), &app.id).await?;
    if old.is_system() {
        return Err(invalid("", format!("the platform knows the system app {} by its name", old.name)));
    }
    if store::app::is_name_taken(change.sql(), &name).await? {
        return Err(already_exists(format!("application \"{name}\" already exists")));
    }

    audit::describe(format!("Rename the app to {name}"));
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

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct DeleteOptions {
    purge: bool,
}

/// Hides the app, or enqueues a deletion for the worker that cannot be undone.
async fn delete(
    State(api): State<ApiState>,
    guard: PlatformGuard,
    QueryInput(options): QueryInput<DeleteOptions>,
    Authorized(app): Authorized,
) -> Result<()> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    guard.check_deletion(change.sql(), &app).await?;

    if options.purge && !app.is_system() {
        deleted::purge_leftovers(change.sql(), &app).await?;
    }
    if options.purge || app.is_system() || store::app::is_being_deleted(change.sql(), app.uuid()?).await? {
        Task::AppDeletion(app).enqueue(change.sql(), Start::Now).await?;
    } else {
        deleted::hide_app(&mut change, &app).await?;
    }
    change.commit().await?;
    deleted::announce(&api);
    Ok(())
}

async fn collect_garbage(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<()> {
    let mut change = api.change().await?;
    Task::garbage_collection(&AppId::new(app.id)).enqueue(change.sql(), Start::Now).await?;
    change.commit().await
}
