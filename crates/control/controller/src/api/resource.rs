//! Providers and resources.

mod in_instance;
mod provision;
mod usage;

pub(super) use provision::delete_data;

use axum::Json;
use axum::extract::{Path, Query, State};
use flynn_types::access::Action;
use flynn_types::access::HIDDEN;
use flynn_types::controller::{App, EventType, Provider, Resource, ResourceAttachment, ResourceReq};
use flynn_types::database::DatabaseLimits;
use flynn_types::error::{ApiError, ErrorCode};
use uuid::Uuid;

use crate::api::endpoints::Endpoints;
use crate::api::platform_guard::PlatformGuard;
use crate::app_data::attachments;
use crate::auth::{Authorized, Caller, Permission};
use crate::database::{Change, NewEvent};
use crate::error::forbidden;
use crate::error::{Error, Result, invalid};
use crate::input::Input;
use crate::instances;
use crate::state::ApiState;
use crate::store::access::OwnedApp;
use crate::store::{self, HasUuid as _};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .merge(in_instance::endpoints())
        .get("/providers", Permission::AnyCaller, "All providers", list_providers)
        .post("/providers", Permission::Cluster, "Create a provider", create_provider)
        .request::<Provider>()
        .get("/providers/{provider}", Permission::AnyCaller, "A provider", read_provider)
        .get("/resources", Permission::AnyCaller, "All resources, newest first", list)
        .get("/apps/{app}/resources", Permission::App(Action::Read), "Resources of an app", list_of_app)
        .get(
            "/apps/{app}/attachments",
            Permission::App(Action::Read),
            "Resources of an app with their names, oldest first",
            list_attachments,
        )
        .get(
            "/apps/{app}/resources/{id}/usage",
            Permission::App(Action::Read),
            "Size, connections and limits of a database",
            usage::read,
        )
        .put(
            "/providers/{provider}/resources/{id}/limits",
            Permission::Cluster,
            "Replace the limits of a database",
            usage::set_limits,
        )
        .request::<DatabaseLimits>()
        .get("/providers/{provider}/resources", Permission::AnyCaller, "Resources of a provider", list_of_provider)
        .post("/providers/{provider}/resources", Permission::AnyCaller, "Provision a resource", provision::provision)
        .parameter::<String>("as", "The name of the attachment")
        .request::<ResourceReq>()
        .get("/providers/{provider}/resources/{id}", Permission::Resource(Action::Read), "A resource", read)
        .put("/providers/{provider}/resources/{id}", Permission::Cluster, "Record a resource that exists", record)
        .request::<Resource>()
        .delete(
            "/providers/{provider}/resources/{id}",
            Permission::Resource(Action::Deploy),
            "Deprovision a resource",
            provision::deprovision,
        )
        .put(
            "/providers/{provider}/resources/{id}/apps/{app}",
            Permission::App(Action::Deploy),
            "Attach a resource to an app",
            attach,
        )
        .parameter::<String>("as", "The name of the attachment")
        .parameter::<bool>("main", "Makes it the app's main resource")
        .delete(
            "/providers/{provider}/resources/{id}/apps/{app}",
            Permission::App(Action::Deploy),
            "Detach a resource from an app",
            detach,
        )
        .forcible()
}

async fn list_providers(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Provider>>> {
    instances::add_providers(&mut *api.sql().await?).await?;
    let providers = store::resource::providers(&mut *api.sql().await?).await?;
    Ok(Json(providers.into_iter().map(|provider| shown_to(&caller, provider)).collect()))
}

async fn read_provider(
    State(api): State<ApiState>,
    caller: Caller,
    Path(provider): Path<String>,
) -> Result<Json<Provider>> {
    instances::add_providers(&mut *api.sql().await?).await?;
    Ok(Json(shown_to(&caller, store::resource::get_provider(&mut *api.sql().await?, &provider).await?)))
}

/// The address of a provider may hold its password.
fn shown_to(caller: &Caller, provider: Provider) -> Provider {
    if caller.is_admin() { provider } else { Provider { url: HIDDEN.to_owned(), ..provider } }
}

fn app_ids(resource: &Resource) -> Vec<&str> {
    resource.apps.iter().map(String::as_str).collect()
}

async fn create_provider(State(api): State<ApiState>, Input(input): Input<Provider>) -> Result<Json<Provider>> {
    let id = if input.id.is_empty() {
        Uuid::new_v4()
    } else {
        input.id.parse().map_err(|_| invalid("id", "must be a UUID"))?
    };
    if !url::Url::parse(&input.url).is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host()) {
        return Err(invalid(
            "url",
            format!("must be an http or https URL, which the controller asks, not {:?}", input.url),
        ));
    }
    let mut change = api.change().await?;
    let created = store::resource::insert_provider(change.sql(), id, &input).await.map_err(|err| {
        let already_exists = |message: String| ApiError::new(ErrorCode::ObjectExists, message).into();
        if err.is_constraint("providers_name_key") {
            already_exists(format!("provider {:?} already exists", input.name))
        } else if err.is_constraint("providers_url_key") {
            already_exists(format!("a provider at {} already exists", input.url))
        } else {
            err
        }
    })?;
    change.emit(NewEvent::new(EventType::Provider, &created.id, &created));
    change.commit().await?;
    Ok(Json(created))
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Resource>>> {
    let sql = &mut *api.sql().await?;
    let resources = store::resource::list(sql).await?;
    Ok(Json(caller.filter(sql, resources, app_ids).await?))
}

async fn list_of_app(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<Resource>>> {
    let mut sql = api.sql().await?;
    Ok(Json(store::resource::of_app(&mut sql, app.uuid()?).await?))
}

async fn list_attachments(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
) -> Result<Json<Vec<ResourceAttachment>>> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let attached = attachments::settle(change.sql(), &app).await?;
    change.commit().await?;
    Ok(Json(attached))
}

async fn list_of_provider(
    State(api): State<ApiState>,
    caller: Caller,
    Path(provider): Path<String>,
) -> Result<Json<Vec<Resource>>> {
    let mut sql = api.sql().await?;
    let provider = store::resource::get_provider(&mut sql, &provider).await?;
    let resources = store::resource::of_provider(&mut sql, store::parse_uuid(&provider.id)?).await?;
    Ok(Json(caller.filter(&mut sql, resources, app_ids).await?))
}

async fn read(State(api): State<ApiState>, Path((provider, id)): Path<(String, String)>) -> Result<Json<Resource>> {
    let mut sql = api.sql().await?;
    store::resource::get_provider(&mut sql, &provider).await?;
    Ok(Json(store::resource::get(&mut sql, store::parse_uuid(&id)?).await?))
}

/// Finds and locks apps by their names or ids.
async fn apps(change: &mut Change, references: &[String]) -> Result<Vec<App>> {
    let mut apps = Vec::new();
    for reference in references {
        let app = store::app::lock(change.sql(), reference).await.map_err(|err| match err {
            Error::NotFound => invalid("apps", format!("name no app: {reference}")),
            err => err,
        })?;
        apps.push(app);
    }
    Ok(apps)
}

fn check_one_team(caller: &Caller, apps: &[OwnedApp]) -> Result<()> {
    if caller.is_bound_by_teams() && (apps.is_empty() || apps.iter().any(|app| app.team != apps[0].team)) {
        return Err(forbidden(
            "a resource belongs to apps of one team; only cluster administrators can make exceptions",
        ));
    }
    Ok(())
}

/// Emits one event for each app, or a single one if there are no apps.
pub(super) fn emit(change: &mut Change, kind: EventType, resource: &Resource, apps: &[String]) {
    let event = || NewEvent::new(kind, &resource.id, resource);
    if apps.is_empty() {
        change.emit(event());
    }
    for app in apps {
        change.emit(event().app_str(app));
    }
}

/// Stores a resource, links it to its apps and emits the events.
async fn store(
    change: &mut Change,
    id: Uuid,
    provider: &Provider,
    new: &Resource,
    apps: &[App],
    name: &str,
) -> Result<Resource> {
    store::deleted::remove(change.sql(), id).await?;
    if !store::instance::cancel_removal(change.sql(), &new.external_id).await? {
        return Err(ApiError::unavailable("this database is just being removed: try again in a minute").into());
    }
    store::resource::upsert(change.sql(), id, store::parse_uuid(&provider.id)?, new).await.map_err(|err| {
        if err.is_constraint("resources_provider_id_external_id_key") {
            let text = format!("the provider's resource {:?} is recorded already", new.external_id);
            ApiError::new(ErrorCode::ObjectExists, text).into()
        } else {
            err
        }
    })?;
    for app in apps {
        attachments::attach(change.sql(), app, id, name, false).await?;
    }
    let stored = store::resource::get(change.sql(), id).await?;
    emit(change, EventType::Resource, &stored, &stored.apps);
    Ok(stored)
}

/// Records a resource that is already provisioned, for example in another cluster.
async fn record(
    State(api): State<ApiState>,
    Path((provider, id)): Path<(String, String)>,
    Input(input): Input<Resource>,
) -> Result<Json<Resource>> {
    if input.external_id.is_empty() {
        return Err(invalid("external_id", "must not be empty"));
    }
    let mut change = api.change().await?;
    let provider = store::resource::get_provider(change.sql(), &provider).await?;
    let apps = apps(&mut change, &input.apps).await?;
    let stored = store(&mut change, store::parse_uuid(&id)?, &provider, &input, &apps, "").await?;
    change.commit().await?;
    api.instances.wake();
    Ok(Json(stored))
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct AttachOptions {
    #[serde(rename = "as")]
    name: String,
    main: String,
}

type Link = Path<(String, String, String)>;

async fn attach(
    State(api): State<ApiState>,
    caller: Caller,
    Query(options): Query<AttachOptions>,
    Authorized(app): Authorized,
    Path((provider, id, _)): Link,
) -> Result<Json<Resource>> {
    let mut change = api.change().await?;
    store::resource::get_provider(change.sql(), &provider).await?;
    let id = store::parse_uuid(&id)?;
    if !store::resource::get(change.sql(), id).await?.apps.contains(&app.id) {
        let mut owners = caller.require_on_resource(change.sql(), Action::Deploy, id).await?;
        owners.push(store::access::get(change.sql(), app.uuid()?).await?);
        check_one_team(&caller, &owners)?;
    }
    let app = store::app::lock(change.sql(), &app.id).await?;
    attachments::attach(change.sql(), &app, id, &options.name, options.main == "true").await?;
    let stored = store::resource::get(change.sql(), id).await?;
    emit(&mut change, EventType::Resource, &stored, &[app.id]);
    change.commit().await?;
    api.instances.wake();
    Ok(Json(stored))
}

/// Other resources of the app, and other apps of the resource, stay linked.
async fn detach(
    State(api): State<ApiState>,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((provider, id, _)): Link,
) -> Result<Json<Resource>> {
    let mut change = api.change().await?;
    store::resource::get_provider(change.sql(), &provider).await?;
    let id = store::parse_uuid(&id)?;
    let resource = store::resource::get(change.sql(), id).await?;
    guard.check_resource_removal(change.sql(), &app, &resource).await?;
    if !store::attachment::detach(change.sql(), id, Some(app.uuid()?)).await? {
        return Err(Error::NotFound);
    }
    let stored = store::resource::get(change.sql(), id).await?;
    emit(&mut change, EventType::ResourceAppDeletion, &stored, &[app.id]);
    change.commit().await?;
    api.instances.wake();
    Ok(Json(stored))
}

/// Returns the request's configuration for the provider, `{}` by default.
fn config(request: &ResourceReq) -> serde_json::Value {
    match &request.config {
        None | Some(serde_json::Value::Null) => serde_json::json!({}),
        Some(config) => config.clone(),
    }
}
