//! The endpoints with which an administrator manages the zones.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::Permission;
use flynn_core::routes::platform_certificates;
use flynn_core::{ApiState, audit, domain, managed_certificates};
use flynn_endpoints::{Endpoints, Input};
use flynn_store::{self as store, Result, invalid};
use flynn_types::error::ApiError;
use flynn_types::setup::{DnsProvider, DnsZone};

use crate::provider::{self, Edit};
use crate::{propagation, providers};

/// Each of them gets a query whenever a router polls.
const MAX_NAME_SERVERS: usize = 16;

pub(crate) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/dns-providers", Permission::Cluster, "The providers that a DNS zone can have", list_providers)
        .get("/dns-zones", Permission::Cluster, "The zones for DNS challenges, without their keys", list)
        .put("/dns-zones/{zone}", Permission::Cluster, "Try the keys of a DNS zone, and store them", set)
        .request::<DnsZone>()
        .delete("/dns-zones/{zone}", Permission::Cluster, "Forget the keys of a DNS zone", delete)
}

async fn list_providers() -> Result<Json<Vec<DnsProvider>>> {
    Ok(Json(providers::all()))
}

async fn list(State(api): State<ApiState>) -> Result<Json<Vec<DnsZone>>> {
    let mut zones = store::dns_zone::list(&mut *api.sql().await?).await?;
    zones.iter_mut().for_each(|zone| zone.env.clear());
    Ok(Json(zones))
}

fn canonical(text: &str) -> Result<String> {
    let name = domain::canonical(text).unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
    if !domain::is_domain(&name) || !name.contains('.') {
        return Err(invalid("zone", format!("must be a domain such as example.com, not {text:?}")));
    }
    Ok(name)
}

/// Returns the zone as it is stored: with only the settings that its provider has.
fn check(name: &str, mut zone: DnsZone) -> Result<DnsZone> {
    zone.name = canonical(name)?;

    let providers = providers::all();
    let Some(provider) = providers.iter().find(|provider| provider.name == zone.provider) else {
        let names: Vec<_> = providers.iter().map(|provider| provider.name.as_str()).collect();
        return Err(invalid("provider", format!("must be one of {}", names.join(", "))));
    };
    zone.env.retain(|name, _| provider.settings.iter().any(|setting| setting.name == *name));
    providers::values(provider, &zone.env).map_err(|reason| invalid("", reason))?;

    let are_addresses = zone.name_servers.iter().all(|server| propagation::parse_server(server).is_some());
    if !are_addresses || zone.name_servers.len() > MAX_NAME_SERVERS {
        return Err(invalid("name_servers", format!("must be at most {MAX_NAME_SERVERS} addresses, as IP or IP:PORT")));
    }
    Ok(zone)
}

async fn set(State(api): State<ApiState>, Path(name): Path<String>, Input(input): Input<DnsZone>) -> Result<()> {
    let zone = check(&name, input)?;

    // A wrong key should show now, and not when a certificate is about to end. The key may be limited to the names of challenges.
    let cluster_domain = &api.config.default_route_domain;
    let domain = if domain::is_within(cluster_domain, &zone.name) { cluster_domain } else { &zone.name };
    let (record, value) = (format!("_acme-challenge.{domain}"), format!("flynn-test-{}", uuid::Uuid::new_v4()));
    for edit in [Edit::Add, Edit::Remove] {
        provider::edit(&zone, edit, &record, &value).await.map_err(|reason| invalid("", reason))?;
    }

    let mut change = api.change().await?;
    store::route::lock_all(change.sql()).await?;
    store::dns_zone::set(change.sql(), &zone).await?;
    platform_certificates::choose_wildcards(&mut change).await?;
    managed_certificates::retry_failed(&mut change, Some(&zone.name)).await?;
    audit::describe(format!("Set the keys of the DNS zone {}", zone.name));
    change.commit().await
}

async fn delete(State(api): State<ApiState>, Path(name): Path<String>) -> Result<()> {
    let name = canonical(&name)?;
    let mut change = api.change().await?;
    store::route::lock_all(change.sql()).await?;
    if !store::dns_zone::delete(change.sql(), &name).await? {
        return Err(ApiError::object_not_found(format!("the cluster has no keys of the DNS zone {name}")).into());
    }

    platform_certificates::choose_wildcards(&mut change).await?;
    audit::describe(format!("Forget the keys of the DNS zone {name}"));
    change.commit().await
}
