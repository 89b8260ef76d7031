//! Providers and resources.

use axum::Json;
use axum::extract::{Path, Query, State};
use flynn_core::app_data::attachments;
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::{ApiState, resources};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::{HasUuid, Result};
use flynn_types::access::{Action, HIDDEN};
use flynn_types::controller::{Provider, Resource, ResourceAttachment, ResourceReq};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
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
        .get("/providers/{provider}/resources", Permission::AnyCaller, "Resources of a provider", list_of_provider)
        .post("/providers/{provider}/resources", Permission::AnyCaller, "Provision a resource", provision)
        .parameter::<String>("as", "The name of the attachment")
        .request::<ResourceReq>()
        .get("/providers/{provider}/resources/{id}", Permission::Resource(Action::Read), "A resource", read)
        .put("/providers/{provider}/resources/{id}", Permission::Cluster, "Record a resource that exists", record)
        .request::<Resource>()
        .delete(
            "/providers/{provider}/resources/{id}",
            Permission::Resource(Action::Deploy),
            "Deprovision a resource",
            deprovision,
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
    flynn_instances::add_providers(&mut *api.sql().await?).await?;
    let providers = store::resource::providers(&mut *api.sql().await?).await?;
    Ok(Json(providers.into_iter().map(|provider| shown_to(&caller, provider)).collect()))
}

async fn read_provider(
    State(api): State<ApiState>,
    caller: Caller,
    Path(provider): Path<String>,
) -> Result<Json<Provider>> {
    flynn_instances::add_providers(&mut *api.sql().await?).await?;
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
    resources::create_provider(&api, input).await.map(Json)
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

async fn record(
    State(api): State<ApiState>,
    Path((provider, id)): Path<(String, String)>,
    Input(input): Input<Resource>,
) -> Result<Json<Resource>> {
    resources::record(&api, &provider, &id, input).await.map(Json)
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
    let is_main = options.main == "true";
    resources::attach(&api, &caller, &app, &provider, &id, &options.name, is_main).await.map(Json)
}

async fn detach(
    State(api): State<ApiState>,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((provider, id, _)): Link,
) -> Result<Json<Resource>> {
    resources::detach(&api, guard, &app, &provider, &id).await.map(Json)
}

async fn provision(
    State(api): State<ApiState>,
    caller: Caller,
    Path(provider): Path<String>,
    Query(AttachOptions { name, .. }): Query<AttachOptions>,
    Input(request): Input<ResourceReq>,
) -> Result<Json<Resource>> {
    flynn_instances::provision(&api, &caller, &provider, request, &name, flynn_backups::dump_of).await.map(Json)
}

async fn deprovision(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<Resource>> {
    resources::deprovision(&api, &caller, guard, &provider, &id).await.map(Json)
}
