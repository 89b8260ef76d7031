//! The endpoints with which the router that orders certificates has its challenges published.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::Permission;
use flynn_core::{ApiState, domain};
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_store::{self as store, Result, invalid};
use flynn_types::error::ApiError;
use flynn_types::setup::{DnsChallengeStatus, DnsZone};

use crate::propagation;
use crate::provider::{self, Edit};

/// A SHA-256 in base64url.
const VALUE_LEN: usize = 43;
const PATH: &str = "/acme/records/{domain}/dns";
const TERM: &str = "The term of the lease";
const VALUE: &str = "The text of the record";

pub(crate) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(PATH, Permission::Platform, "Whether a domain can be proven by DNS, and who has its challenge", status)
        .parameter::<String>("value", VALUE)
        .put(PATH, Permission::Platform, "Publish the DNS challenge of a domain", publish)
        .parameter::<u64>("term", TERM)
        .parameter::<String>("value", VALUE)
        .delete(PATH, Permission::Platform, "Remove the DNS challenge of a domain", withdraw)
        .parameter::<u64>("term", TERM)
        .parameter::<String>("value", VALUE)
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Challenge {
    term: i64,
    value: String,
}

fn record_name(domain: &str) -> String {
    format!("_acme-challenge.{}", domain.trim_start_matches("*."))
}

/// Returns the zone that gets a domain's challenge, or the reason why none does.
async fn zone_of(api: &ApiState, domain: &str) -> Result<Result<DnsZone, String>> {
    let sql = &mut *api.sql().await?;
    let Some(zone) = store::dns_zone::containing(sql, domain).await? else {
        return Ok(Err("the cluster has no keys of its DNS zone: see flynn cluster dns".to_owned()));
    };
    if !store::managed_certificate::is_named_by_route(sql, domain).await? {
        return Ok(Err("no route asks for its certificate".to_owned()));
    }

    // No team can read the key of a wildcard. The rules of routes keep a reserved name with its team.
    let reservations = store::team_domain::list(sql).await?;
    let is_reserved = reservations.iter().any(|it| domain::is_within(domain, &it.domain))
        && !domain::is_within(domain, &api.config.default_route_domain);
    if !domain.starts_with("*.") && !is_reserved {
        return Ok(Err("it is not reserved for a team: see flynn team domain".to_owned()));
    }
    Ok(Ok(zone))
}

async fn status(
    State(api): State<ApiState>,
    Path(domain): Path<String>,
    QueryInput(challenge): QueryInput<Challenge>,
) -> Result<Json<DnsChallengeStatus>> {
    let zone = match zone_of(&api, &domain).await? {
        Ok(zone) => zone,
        Err(obstacle) => return Ok(Json(DnsChallengeStatus { obstacle, ..DnsChallengeStatus::default() })),
    };
    if challenge.value.is_empty() {
        return Ok(Json(DnsChallengeStatus::default()));
    }

    let mut servers: Vec<_> = zone.name_servers.iter().filter_map(|text| propagation::parse_server(text)).collect();
    if servers.is_empty()
        && let Some(resolver) = propagation::system_resolver().await
    {
        servers = propagation::name_servers(resolver, &zone.name).await;
    }
    Ok(Json(propagation::check(&servers, &record_name(&domain), &challenge.value).await))
}

async fn publish(
    State(api): State<ApiState>,
    Path(domain): Path<String>,
    QueryInput(challenge): QueryInput<Challenge>,
) -> Result<()> {
    check(&api, &challenge).await?;
    let zone = zone_of(&api, &domain).await?.map_err(|obstacle| invalid("", obstacle))?;
    edit(&zone, Edit::Add, &domain, &challenge).await
}

/// The route may be gone by now, so this needs only the zone.
async fn withdraw(
    State(api): State<ApiState>,
    Path(domain): Path<String>,
    QueryInput(challenge): QueryInput<Challenge>,
) -> Result<()> {
    check(&api, &challenge).await?;
    let zone = store::dns_zone::containing(&mut *api.sql().await?, &domain).await?;
    match zone {
        Some(zone) => edit(&zone, Edit::Remove, &domain, &challenge).await,
        None => Ok(()),
    }
}

async fn check(api: &ApiState, challenge: &Challenge) -> Result<()> {
    let is_base64 = challenge.value.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    if !is_base64 || challenge.value.len() != VALUE_LEN {
        return Err(invalid("value", "must be a SHA-256 in base64url"));
    }

    let is_current = store::acme::is_current_term(&mut *api.sql().await?, challenge.term).await?;
    if is_current { Ok(()) } else { Err(ApiError::conflict("another router orders certificates now").into()) }
}

/// A refusal is no conflict, which would tell the router that it has lost its lease.
async fn edit(zone: &DnsZone, edit: Edit, domain: &str, challenge: &Challenge) -> Result<()> {
    provider::edit(zone, edit, &record_name(domain), &challenge.value).await.map_err(|reason| invalid("", reason))
}
