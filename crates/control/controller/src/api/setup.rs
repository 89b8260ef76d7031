//! The first steps of a cluster: its domain and its certificates.

use std::net::IpAddr;

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::Permission;
use flynn_core::routes::{dashboard, platform_certificates};
use flynn_core::{ApiState, domain, routes};
use flynn_endpoints::{Endpoints, Input};
use flynn_store::{self as store, Result, invalid};
use flynn_types::overview::{CertificateState, DnsState};
use flynn_types::setup::{ClusterSetup, DomainCheck, PlatformCertificates};
use tokio::time::Instant;

use super::route::status::{LOOKUP_TIMEOUT, certificate_status, host_addresses, resolve};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/cluster/setup", Permission::Cluster, "How far the cluster's domain and certificates are set up", read)
        .get(
            "/cluster/domain-checks/{domain}",
            Permission::Cluster,
            "Where the names below a domain point",
            check_domain,
        )
        .put(
            "/cluster/certificates",
            Permission::Cluster,
            "Order certificates for the platform and for all apps' default domains",
            enable_certificates,
        )
        .request::<PlatformCertificates>()
}

async fn read(State(api): State<ApiState>) -> Result<Json<ClusterSetup>> {
    let sql = &mut *api.sql().await?;
    let domain = api.config.default_route_domain.clone();
    let (next_domain, move_error) = match store::cluster::running_migration(sql, &domain).await? {
        Some(migration) => (Some(migration.domain), store::cluster::migration_error(sql, &migration.id).await?),
        None => (None, String::new()),
    };
    let site = dashboard::preferred(&api, sql).await?;
    let database = store::release::system_env(sql, "postgres").await?;

    let route = routes::api_route(&api, sql).await?.unwrap_or_default();
    let has_wildcard = route.managed_certificate_domain.starts_with("*.");
    let certificate = certificate_status(route, &store::managed_certificate::list(sql).await?, &domain);
    // The cluster's own certificate is stored with the route, as an upload would be.
    let is_self_issued = routes::cluster_pin(&api, sql).await?.is_some();

    Ok(Json(ClusterSetup {
        is_trial: api.config.is_trial(),
        domain,
        next_domain,
        move_error,
        dashboard_url: site.map(|site| format!("https://{site}")).unwrap_or_default(),
        certificate: if is_self_issued { CertificateState::Cluster } else { certificate.certificate },
        certificate_error: certificate.certificate_error,
        has_wildcard,
        is_singleton: database.get("SINGLETON").is_some_and(|value| value == "true"),
    }))
}

async fn check_domain(State(api): State<ApiState>, Path(name): Path<String>) -> Result<Json<DomainCheck>> {
    if !domain::is_domain(&name) {
        return Err(invalid("domain", "must be a name in DNS, in ASCII and lower case"));
    }

    let deadline = Instant::now() + LOOKUP_TIMEOUT;
    let (present, new) = (format!("*.{}", api.config.default_route_domain), format!("*.{name}"));
    let (ours, found) = tokio::join!(resolve(&present, deadline), resolve(&new, deadline));
    let mut ours = ours.unwrap_or_default();
    let is_resolver_usable = !ours.is_empty();

    // Behind NAT, the hosts' own addresses are not the ones for the record.
    let mut advertised = ours.clone();
    advertised.extend(api.config.dashboard_address.map(IpAddr::from));
    ours.extend(host_addresses(&api).await);
    ours.extend(&advertised);

    let dns = match &found {
        Some(found) if !found.is_disjoint(&ours) => DnsState::Here,
        Some(found) if !found.is_empty() => DnsState::Elsewhere,
        Some(_) if is_resolver_usable => DnsState::Missing,
        _ => DnsState::Unknown,
    };
    let advertised = if advertised.is_empty() { ours } else { advertised };
    Ok(Json(DomainCheck {
        dns,
        addresses: found.iter().flatten().map(IpAddr::to_string).collect(),
        cluster_addresses: advertised.iter().map(IpAddr::to_string).collect(),
    }))
}

async fn enable_certificates(State(api): State<ApiState>, Input(request): Input<PlatformCertificates>) -> Result<()> {
    platform_certificates::enable(&api, request).await
}
