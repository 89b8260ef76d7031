//! Checks a request for a resource that lives in an instance.

use flynn_core::auth::Caller;
use flynn_core::{ApiState, hosts, resources};
use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::{Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{Provider, Resource, ResourceReq};
use flynn_types::engine::{Engine, PLATFORM_SERVER, ResourceOptions};
use sqlx::PgConnection;

use crate::server;
use crate::tenant::{self, DumpSource};

/// A checked request for a new tenant.
pub struct Order {
    engine: &'static Engine,
    options: ResourceOptions,
    original: Option<Resource>,
    /// Another engine's database gives one of the apps its `DATABASE_URL`, and must keep doing so.
    is_url_taken: bool,
}

impl Order {
    /// Returns `None` if the request is for a provider's own server.
    pub async fn of(
        sql: &mut PgConnection,
        caller: &Caller,
        provider: &Provider,
        request: &ResourceReq,
        owners: &[OwnedApp],
    ) -> Result<Option<Self>> {
        let Some(engine) = resources::engine_of(provider) else { return Ok(None) };
        let options: ResourceOptions =
            serde_json::from_value(resources::config_of(request)).map_err(|err| invalid("config", err.to_string()))?;
        tenant::check_options(engine, &options)?;

        // The firewall lets only a resource's apps reach an instance, so a resource without apps stays in the platform's server.
        let has_image = server::image_of(sql, engine).await?.is_some();
        let is_plain = engine.provider == PLATFORM_SERVER && options == ResourceOptions::default();
        if is_plain && (!has_image || owners.iter().all(|owner| owner.app.is_system())) {
            return Ok(None);
        }
        if !has_image {
            return Err(invalid(
                "",
                format!("the cluster's release lacks the image {}: update the cluster", engine.image),
            ));
        }

        let mut is_url_taken = false;
        for owner in owners {
            let resources = store::resource::of_app(sql, owner.id).await?;
            is_url_taken |= resources
                .iter()
                .any(|other| other.provider_id != provider.id && other.env.contains_key("DATABASE_URL"));
        }
        let original = match &options.copy_of {
            Some(id) => {
                Some(original(sql, caller, provider, id, options.backup.is_some() || options.at.is_some()).await?)
            }
            None => None,
        };
        Ok(Some(Self { engine, options, original, is_url_taken }))
    }

    /// Returns the resource whose data the new one starts with.
    pub(crate) fn original(&self) -> Option<&Resource> {
        self.original.as_ref()
    }

    /// Returns 0 for a tenant of a shared instance.
    pub fn memory_bytes(&self) -> i64 {
        let is_dedicated = self.options.dedicated || !self.engine.can_share;
        if is_dedicated { self.options.memory_bytes.unwrap_or(self.engine.default_memory) } else { 0 }
    }

    /// Fails if no host has the memory that was asked for.
    pub async fn check_fits(&self, api: &ApiState) -> Result<()> {
        match self.options.memory_bytes {
            Some(bytes) => check_fits(api, bytes).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn fulfil(&self, api: &ApiState, dump_of: DumpSource) -> Result<Resource> {
        self.check_fits(api).await?;
        let dump = self.original.as_ref().map(|original| dump_of(api, original, &self.options));
        let mut resource = tenant::create(api, self.engine, &self.options, dump).await?;
        resource.env.retain(|name, _| !(self.is_url_taken && name == "DATABASE_URL"));
        Ok(resource)
    }
}

/// A copy takes data out of the apps that have the original, as a dump does. The past also has what was deleted since.
async fn original(
    sql: &mut PgConnection,
    caller: &Caller,
    provider: &Provider,
    id: &str,
    is_past: bool,
) -> Result<Resource> {
    for action in [Action::Run, Action::Reveal].into_iter().chain(is_past.then_some(Action::Manage)) {
        caller
            .require_on_resource(sql, action, store::parse_uuid(id)?)
            .await
            .map_err(|err| err.naming("resource", id))?;
    }
    let original = store::resource::get(sql, store::parse_uuid(id)?).await?;
    if original.provider_id != provider.id {
        return Err(invalid("", format!("the resource {id} is not one of {}", provider.name)));
    }
    if !is_past {
        tenant::check_loaded(sql, &original).await?;
    }
    Ok(original)
}

async fn check_fits(api: &ApiState, bytes: i64) -> Result<()> {
    let asked =
        hosts::ask_all(api, std::time::Duration::from_secs(5), |host| async move { host.stats().await }).await?;
    match asked.answers.iter().map(|stats| stats.memory_total_bytes).max() {
        Some(most) if most < bytes.unsigned_abs() => {
            Err(invalid("", format!("no host has more than {}MB of memory", most >> 20)))
        }
        _ => Ok(()),
    }
}
