//! Checks a request for a new resource, and records its result.

use std::collections::BTreeMap;

use flynn_store::access::OwnedApp;
use flynn_store::{Change, Result};
use flynn_types::access::Action;
use flynn_types::controller::{App, Provider, Resource, ResourceReq};
use http::Method;
use serde::Deserialize;
use tracing::{error, warn};
use uuid::Uuid;

use super::providers::{self, delete_at_provider, provider_error};
use super::records::{self, lock_apps, save};
use crate::app_data::attachments;
use crate::auth::Caller;
use crate::operations;
use crate::quota::{self, Demand};
use crate::state::ApiState;

/// Returns the request's configuration for the provider, `{}` by default.
pub fn config_of(request: &ResourceReq) -> serde_json::Value {
    match &request.config {
        None | Some(serde_json::Value::Null) => serde_json::json!({}),
        Some(config) => config.clone(),
    }
}

/// A provider's response.
#[derive(Deserialize)]
struct ProvisionResponse {
    id: String,
    #[serde(default)]
    env: Option<BTreeMap<String, String>>,
}

/// Locks the apps of a new resource, and fails unless the caller may attach it to all of them under `name`.
pub async fn check_owners(change: &mut Change, caller: &Caller, apps: &[String], name: &str) -> Result<Vec<OwnedApp>> {
    let mut owners = Vec::new();
    for app in lock_apps(change, apps).await? {
        owners.push(caller.require(change.sql(), Action::Deploy, &app.id).await?);
        operations::check_not_held(change.sql(), &app.id).await?;
        if !name.is_empty() {
            attachments::check_name(name, &attachments::settle(change.sql(), &app).await?)?;
        }
    }
    records::check_one_team(caller, &owners)?;
    Ok(owners)
}

/// A request for a resource that has passed the checks.
pub struct NewResource {
    pub caller: Caller,
    pub provider: Provider,
    pub request: ResourceReq,
    /// The name of the attachments.
    pub name: String,
    /// The memory that counts towards the team's quota; 0 without a server of its own.
    pub memory_bytes: i64,
}

impl NewResource {
    /// Asks the provider's own server for the resource, and records it.
    pub async fn provision_at_provider(&self, api: &ApiState) -> Result<Resource> {
        let provider = &self.provider;
        let config = config_of(&self.request);
        let response =
            providers::provider_client(provider).send_json::<_, ProvisionResponse>(Method::POST, "", &config).await;
        let response = response.map_err(|err| provider_error(provider, &err))?;
        let resource =
            Resource { external_id: response.id, env: response.env.unwrap_or_default(), ..Resource::default() };

        let recorded = self.record(api, &resource).await;
        if let Err(err) = &recorded {
            warn!(%err, provider = provider.name, "cannot record a provisioned resource: removing it");
            if let Err(err) = delete_at_provider(provider, &resource.external_id).await {
                error!(%err, external_id = resource.external_id, "cannot record or remove a new resource: delete it at its provider");
            }
        }
        recorded
    }

    /// Stores the resource that was provisioned, and attaches it.
    pub async fn record(&self, api: &ApiState, resource: &Resource) -> Result<Resource> {
        let mut change = api.change().await?;
        let apps = lock_apps(&mut change, &self.request.apps).await?;

        // Another request may have used the quota while this one was waiting for its server.
        check_quota(&mut change, &self.caller, apps.first(), self.memory_bytes).await?;

        let stored = save(&mut change, Uuid::new_v4(), &self.provider, resource, &apps, &self.name).await?;
        change.commit().await?;
        Ok(stored)
    }
}

pub async fn check_quota(change: &mut Change, caller: &Caller, app: Option<&App>, memory_bytes: i64) -> Result<()> {
    match app {
        Some(app) if caller.is_bound_by_teams() => {
            quota::check(change.sql(), app, Demand::of_database(memory_bytes)).await
        }
        _ => Ok(()),
    }
}
