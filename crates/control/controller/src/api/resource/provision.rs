//! Provisions and deprovisions resources at their provider.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use flynn_http::{Client, ClientError};
use flynn_types::access::Action;
use flynn_types::controller::App;
use flynn_types::controller::{EventType, Provider, Resource, ResourceReq};
use flynn_types::engine::TenantId;
use flynn_types::error::ApiError;
use http::Method;
use serde::Deserialize;
use serde_json::json;
use tracing::{error, warn};
use uuid::Uuid;

use super::in_instance::Order;
use super::{AttachOptions, apps, config, emit, store as store_resource};
use crate::api::deleted;
use crate::api::platform_guard::PlatformGuard;
use crate::app_data::attachments;
use crate::auth::Caller;
use crate::database::Change;
use crate::error::{Error, Result};
use crate::input::Input;
use crate::instances;
use crate::quota::{self, Demand};
use crate::state::ApiState;
use crate::store;

/// Long enough for a provider to start a database.
const PROVISION_TIMEOUT: Duration = Duration::from_secs(300);

/// A provider's response.
#[derive(Deserialize)]
struct ProvisionResponse {
    id: String,
    #[serde(default)]
    env: Option<BTreeMap<String, String>>,
}

pub(super) fn client(provider: &Provider) -> Client {
    Client::new(&provider.url).with_timeout(PROVISION_TIMEOUT)
}

/// Returns the query string by which a provider finds a resource.
pub(super) fn id_query(external_id: &str) -> String {
    format!("?id={}", url::form_urlencoded::byte_serialize(external_id.as_bytes()).collect::<String>())
}

/// Passes the provider's own message on to the client.
pub(super) fn provider_error(provider: &Provider, error: &ClientError) -> Error {
    let detail = match error {
        ClientError::Status { status, error } => json!({ "status": status, "message": error.message }),
        other => json!({ "message": other.to_string() }),
    };
    ApiError::internal(format!("provider {} failed: {error}", provider.name)).with_detail(detail).into()
}

pub(super) async fn provision(
    State(api): State<ApiState>,
    caller: Caller,
    Path(provider): Path<String>,
    Query(AttachOptions { name, .. }): Query<AttachOptions>,
    Input(mut request): Input<ResourceReq>,
) -> Result<Json<Resource>> {
    instances::add_providers(&mut *api.sql().await?).await?;
    let mut change = api.change().await?;
    let provider = store::resource::get_provider(change.sql(), &provider).await?;
    crate::audit::describe(format!("Add a resource of {}", provider.name));

    // Validates first, to avoid provisioning a resource that would have to be removed again.
    let mut owners = Vec::new();
    for app in apps(&mut change, &request.apps).await? {
        owners.push(caller.require(change.sql(), Action::Deploy, &app.id).await?);
        if !name.is_empty() {
            attachments::check_name(&name, &attachments::settle(change.sql(), &app).await?)?;
        }
    }
    super::check_one_team(&caller, &owners)?;
    request.apps = owners.iter().map(|owner| owner.app.id.clone()).collect();
    let order = Order::of(change.sql(), &caller, &provider, &request, &owners).await?;
    check_quota(&mut change, &caller, owners.first().map(|owner| &owner.app), order.as_ref()).await?;
    drop(change);
    let task_api = api.clone();
    // Continues if the client disconnects: a provisioned resource must be recorded or removed.
    api.run_to_completion(
        async move { provision_and_record(&task_api, &caller, provider, request, order, &name).await },
    )
    .await
    .map(Json)
}

async fn provision_and_record(
    api: &ApiState,
    caller: &Caller,
    provider: Provider,
    request: ResourceReq,
    order: Option<Order>,
    name: &str,
) -> Result<Resource> {
    if let Some(order) = order {
        // If the resource cannot be recorded, its tenant is removed when its lease ends.
        let recorded =
            record(api, caller, &provider, &order.fulfil(api).await?, &request.apps, name, Some(&order)).await;
        api.instances.wake();
        return recorded;
    }

    let provisioned = client(&provider).send_json::<_, ProvisionResponse>(Method::POST, "", &config(&request)).await;
    let provisioned = provisioned.map_err(|err| provider_error(&provider, &err))?;
    let resource =
        Resource { external_id: provisioned.id, env: provisioned.env.unwrap_or_default(), ..Resource::default() };
    match record(api, caller, &provider, &resource, &request.apps, name, None).await {
        Ok(stored) => Ok(stored),
        Err(err) => {
            warn!(%err, provider = provider.name, "cannot record a provisioned resource: removing it");
            if let Err(err) = delete_at_provider(&provider, &resource.external_id).await {
                error!(%err, external_id = resource.external_id, "cannot record or remove a new resource: delete it at its provider");
            }
            Err(err)
        }
    }
}

async fn record(
    api: &ApiState,
    caller: &Caller,
    provider: &Provider,
    resource: &Resource,
    references: &[String],
    name: &str,
    order: Option<&Order>,
) -> Result<Resource> {
    let mut change = api.change().await?;
    let apps = apps(&mut change, references).await?;
    check_quota(&mut change, caller, apps.first(), order).await?;
    let stored = store_resource(&mut change, Uuid::new_v4(), provider, resource, &apps, name).await?;
    change.commit().await?;
    Ok(stored)
}

async fn check_quota(change: &mut Change, caller: &Caller, app: Option<&App>, order: Option<&Order>) -> Result<()> {
    match app {
        Some(app) if caller.is_bound_by_teams() => {
            quota::check(change.sql(), app, Demand::of_database(order.map_or(0, Order::memory_bytes))).await
        }
        _ => Ok(()),
    }
}

/// Succeeds if the resource no longer exists.
async fn delete_at_provider(provider: &Provider, external_id: &str) -> Result<(), ClientError> {
    // A resource from a backup of Go Flynn has no server here.
    if provider.url.starts_with("flynn:") {
        return Ok(());
    }
    match client(provider).send(Method::DELETE, &id_query(external_id)).await {
        Err(err) if err.is_not_found() => Ok(()),
        result => result,
    }
}

pub(super) async fn deprovision(
    State(api): State<ApiState>,
    guard: PlatformGuard,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<Resource>> {
    let mut sql = api.sql().await?;
    let provider = store::resource::get_provider(&mut sql, &provider).await?;
    let resource = store::resource::get(&mut sql, store::parse_uuid(&id)?).await?;
    for app in &resource.apps {
        match store::app::get(&mut sql, app).await {
            Err(Error::NotFound) => {}
            app => guard.check_resource_removal(&mut sql, &app?, &resource).await?,
        }
    }
    drop(sql);
    if resource.provider_id != provider.id {
        return Err(Error::NotFound);
    }
    let task_api = api.clone();
    let removed = async move {
        let id = store::parse_uuid(&resource.id)?;
        let keeper = keeper_of(&task_api, id).await?.filter(|_| instances::is_in_our_server(&provider, &resource));
        let is_tenant = TenantId::parse(&resource.external_id).is_some() && instances::engine_of(&provider).is_some();
        if keeper.is_none() && !is_tenant {
            delete_at_provider(&provider, &resource.external_id)
                .await
                .map_err(|err| provider_error(&provider, &err))?;
        }

        let mut change = task_api.change().await?;
        if let Some(app_id) = keeper {
            deleted::keep_resource(change.sql(), &provider, &resource, app_id, false).await?;
        } else if is_tenant {
            delete_data(change.sql(), &provider, &resource).await?;
        }
        store::resource::delete(change.sql(), id).await?;
        emit(&mut change, EventType::ResourceDeletion, &resource, &resource.apps);
        change.commit().await?;
        task_api.instances.wake();
        task_api.deletions_changed.notify_one();
        Ok(resource)
    };
    api.run_to_completion(removed).await.map(Json)
}

/// Returns the app for which a deleted resource keeps its data.
async fn keeper_of(api: &ApiState, id: Uuid) -> Result<Option<store::AppUuid>> {
    let sql = &mut *api.sql().await?;
    let Some(owner) = store::access::of_resource(sql, id).await?.pop() else { return Ok(None) };
    let is_purged = owner.app.is_system() || store::app::is_being_deleted(sql, owner.id).await?;
    Ok((!is_purged).then_some(owner.id))
}

/// Deletes a resource's data, or has a tenant removed once the transaction commits.
pub(in crate::api) async fn delete_data(
    sql: &mut sqlx::PgConnection,
    provider: &Provider,
    resource: &Resource,
) -> Result<()> {
    match TenantId::parse(&resource.external_id).filter(|_| instances::engine_of(provider).is_some()) {
        Some(tenant) => store::instance::remove_after(sql, &tenant, 0.0).await,
        None => delete_at_provider(provider, &resource.external_id).await.map_err(|err| provider_error(provider, &err)),
    }
}
