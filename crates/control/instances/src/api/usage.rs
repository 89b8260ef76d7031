//! The usage and the limits of a database, which its provider knows.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::ApiState;
use flynn_core::auth::Authorized;
use flynn_core::resources::{self, id_query, provider_error};
use flynn_endpoints::Input;
use flynn_http::ClientError;
use flynn_store as store;
use flynn_store::{Error, Result, invalid};
use flynn_types::controller::{Provider, Resource};
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use flynn_types::engine::TenantId;
use http::Method;

use crate::cluster::request_error;
use crate::tenant;

/// A smaller size has lost its unit.
const MIN_LIMIT_BYTES: u64 = 1 << 20;

pub(super) async fn read(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
) -> Result<Json<DatabaseUsage>> {
    let mut sql = api.sql().await?;
    let resource = store::resource::get(&mut sql, store::parse_uuid(&id)?).await?;
    let provider = store::resource::get_provider(&mut sql, &resource.provider_id).await?;
    drop(sql);
    if !resource.apps.contains(&app.id) {
        return Err(Error::NotFound);
    }

    if TenantId::parse(&resource.external_id).is_some() {
        return tenant::client(&api, &resource).await?.usage().await.map(Json).map_err(request_error);
    }
    let usage = resources::provider_client(&provider).get_json(&path("usage", &resource)).await;
    usage.map(Json).map_err(|err| explain(&provider, &err))
}

pub(super) async fn set_limits(
    State(api): State<ApiState>,
    Path((provider, id)): Path<(String, String)>,
    Input(limits): Input<DatabaseLimits>,
) -> Result<Json<DatabaseUsage>> {
    for (field, bytes) in [("size_bytes", limits.size_bytes), ("temp_bytes", limits.temp_bytes)] {
        if bytes.is_some_and(|bytes| (1..MIN_LIMIT_BYTES).contains(&bytes)) {
            return Err(invalid(field, "must be at least 1MB, or 0 for no limit"));
        }
    }

    let mut sql = api.sql().await?;
    let provider = store::resource::get_provider(&mut sql, &provider).await?;
    let resource = store::resource::get(&mut sql, store::parse_uuid(&id)?).await?;
    drop(sql);
    if resource.provider_id != provider.id {
        return Err(Error::NotFound);
    }

    if TenantId::parse(&resource.external_id).is_some() {
        return tenant::client(&api, &resource).await?.set_limits(&limits).await.map(Json).map_err(request_error);
    }
    let usage = resources::provider_client(&provider).send_json(Method::PUT, &path("limits", &resource), &limits).await;
    usage.map(Json).map_err(|err| explain(&provider, &err))
}

fn path(endpoint: &str, resource: &Resource) -> String {
    format!("/{endpoint}{}", id_query(&resource.external_id))
}

fn explain(provider: &Provider, err: &ClientError) -> Error {
    if err.status() == Some(404) {
        return invalid("", format!("the provider {} knows no usage and no limits", provider.name));
    }
    provider_error(provider, err)
}
