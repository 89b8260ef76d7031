//! Checks where an app's domains point, and which certificates they have.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use chrono::DateTime;
use flynn_core::auth::{Authorized, Permission};
use flynn_core::{ApiState, hosts, routes};
use flynn_endpoints::{Endpoints, Page, QueryInput};
use flynn_store as store;
use flynn_store::Result;
use flynn_types::access::Action;
use flynn_types::acme::{ManagedCertificate, ManagedCertificateStatus};
use flynn_types::overview::{CertificateState, DnsState, DomainStatus};
use flynn_types::router::{Route, RouteKind};
use flynn_types::setup::covering_wildcard;
use flynn_types::time::GoTime;
use futures_util::StreamExt as _;
use tokio::time::Instant;

/// For all domains together. The rest are reported as unknown.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_CONCURRENT_LOOKUPS: usize = 8;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/domains", Permission::App(Action::Read), "DNS and certificates of an app's domains", list)
        .query::<Page>()
}

async fn list(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    QueryInput(page): QueryInput<Page>,
) -> Result<Json<Vec<DomainStatus>>> {
    let mut sql = api.sql().await?;
    let mut routes = store::route::list(&mut sql, Some(&routes::parent_ref(&app))).await?;
    let managed = store::managed_certificate::list(&mut sql).await?;
    drop(sql);
    routes.retain(|route| route.kind == RouteKind::Http);

    let deadline = Instant::now() + LOOKUP_TIMEOUT;
    let cluster_domain = &api.config.default_route_domain;
    let cname = format!("{}.{cluster_domain}", app.name);
    let mut ours = resolve(&cname, deadline).await.unwrap_or_default();
    let is_resolver_usable = !ours.is_empty();
    ours.extend(host_addresses(&api).await);

    let lookups = futures_util::stream::iter(page.of(routes, |route| route.id.clone())?)
        .map(|route| async move { (resolve(&route.domain, deadline).await, route) });
    let statuses = lookups.buffered(MAX_CONCURRENT_LOOKUPS).map(|(addresses, route)| DomainStatus {
        dns: match &addresses {
            Some(found) if !found.is_disjoint(&ours) => DnsState::Here,
            Some(found) if is_resolver_usable && found.is_empty() => DnsState::Missing,
            Some(_) if is_resolver_usable => DnsState::Elsewhere,
            _ => DnsState::Unknown,
        },
        addresses: addresses.iter().flatten().map(IpAddr::to_string).collect(),
        cname: cname.clone(),
        ..certificate_status(route, &managed, cluster_domain)
    });
    Ok(Json(statuses.collect().await))
}

pub(crate) async fn host_addresses(api: &ApiState) -> Vec<IpAddr> {
    let hosts = hosts::all(api).await.unwrap_or_default();
    hosts.iter().filter_map(|host| Some(host.addr.parse::<std::net::SocketAddr>().ok()?.ip())).collect()
}

/// Returns `None` if the resolver does not answer in time.
pub(crate) async fn resolve(domain: &str, deadline: Instant) -> Option<BTreeSet<IpAddr>> {
    let name = domain.trim_end_matches('.').replace('*', "any-name");
    // Browsers resolve these by themselves (RFC 6761).
    if name.ends_with(".localhost") {
        return Some(BTreeSet::from([std::net::Ipv4Addr::LOCALHOST.into()]));
    }
    if Instant::now() >= deadline || name.ends_with(".discoverd") {
        return None;
    }
    let found = tokio::time::timeout_at(deadline, tokio::net::lookup_host((format!("{name}."), 0))).await.ok()?;
    Some(found.into_iter().flatten().map(|address| address.ip()).collect())
}

pub(crate) fn certificate_status(route: Route, managed: &[ManagedCertificate], cluster_domain: &str) -> DomainStatus {
    let order = order_of(&route, managed);
    let expires_at = order.and_then(|order| expiry(&order.cert)).or_else(|| expiry(route.key_pair()?.0));
    let is_covered = route.domain == cluster_domain
        || route.domain.split_once('.').is_some_and(|(_, parent)| parent == cluster_domain);

    let certificate = match order.map(|order| order.status) {
        Some(ManagedCertificateStatus::Failed) => CertificateState::Failed,
        Some(ManagedCertificateStatus::Issued | ManagedCertificateStatus::Renewing) => CertificateState::Automatic,
        _ if !route.managed_certificate_domain.is_empty() => CertificateState::Pending,
        _ if expires_at.is_some() => CertificateState::Uploaded,
        _ if is_covered => CertificateState::Cluster,
        _ => CertificateState::None,
    };
    DomainStatus {
        route_id: route.id,
        domain: route.domain,
        path: route.path,
        certificate,
        certificate_expires_at: expires_at,
        certificate_error: order.map(|order| order.last_error.clone()).unwrap_or_default(),
        ..DomainStatus::default()
    }
}

/// The routers order nothing for a name while a wildcard covers it.
fn order_of<'a>(route: &Route, managed: &'a [ManagedCertificate]) -> Option<&'a ManagedCertificate> {
    let find = |domain: &str| managed.iter().find(|order| order.domain == domain);
    let own = find(&route.managed_certificate_domain)?;
    let wildcard = covering_wildcard(&own.domain).and_then(|wildcard| find(&wildcard));
    Some(wildcard.filter(|wildcard| own.cert.is_empty() && !wildcard.cert.is_empty()).unwrap_or(own))
}

fn expiry(pem: &str) -> Option<GoTime> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    DateTime::from_timestamp(pem.parse_x509().ok()?.validity().not_after.timestamp(), 0).map(GoTime::from)
}
