//! Apps.

use axum::Json;
use axum::extract::{Path, Query, State};
use flynn_core::apps::{self, AppUpdate};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::deleted::{self, Deletion};
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::{ApiState, audit};
use flynn_database::tasks::{Start, Task};
use flynn_endpoints::{Endpoints, Input, Page, QueryInput, RawBody};
use flynn_store::{Result, invalid};
use flynn_types::access::{Action, UnknownName, WithAuthor};
use flynn_types::controller::App;
use flynn_types::id::AppId;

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
        .get(
            "/apps/{app}/clone",
            Permission::App(Action::Reveal),
            "An app, if the caller may clone its code",
            check_clone,
        )
        .get(
            "/apps/{app}/permissions/{action}",
            Permission::App(Action::Read),
            "Succeeds if the caller may do this to an app",
            check_permission,
        )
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

async fn check_clone(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<App>> {
    audit::write_reveal(&api, ["the code".to_owned()].into()).await?;
    Ok(Json(app))
}

async fn check_permission(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, action)): Path<(String, String)>,
) -> Result<()> {
    let action = action.parse().map_err(|err: UnknownName| invalid("", err.to_string()))?;
    caller.require(&mut *api.sql().await?, action, &app.id).await.map(drop)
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
    Input(app): Input<App>,
) -> Result<Json<App>> {
    apps::create(&api, &caller, app, options.team).await.map(Json)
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
    flynn_core::workers::check_app_update(&caller, &app)?;
    body.deny_unknown_fields(&FIELDS)?;
    let input: App = body.decode()?;
    let changes = AppUpdate {
        strategy: body.has("strategy").then_some(input.strategy),
        meta: body.has("meta").then_some(input.meta),
        deploy_timeout: body.has("deploy_timeout").then_some(input.deploy_timeout),
    };
    apps::update(&api, &caller, guard, &app, changes).await.map(Json)
}

async fn rename(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    caller: Caller,
    Input(App { name, .. }): Input<App>,
) -> Result<Json<App>> {
    apps::rename(&api, &caller, &app, name).await.map(Json)
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct DeleteOptions {
    purge: bool,
}

async fn delete(
    State(api): State<ApiState>,
    guard: PlatformGuard,
    QueryInput(options): QueryInput<DeleteOptions>,
    Authorized(app): Authorized,
) -> Result<()> {
    let deletion = if options.purge { Deletion::Purge } else { Deletion::Undoable };
    deleted::delete_app(&api, guard, &app, deletion).await
}

async fn collect_garbage(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<()> {
    let mut change = api.change().await?;
    Task::garbage_collection(&AppId::new(app.id)).enqueue(change.sql(), Start::Now).await?;
    change.commit().await
}
