//! Connects routes with their automatic certificates.

use flynn_store as store;
use flynn_store::{Change, NewEvent, Result, invalid};
use flynn_types::acme::{AcmeConfig, ManagedCertificate, WithExternalAccount};
use flynn_types::controller::EventType;
use flynn_types::router::{Certificate, Route};
use sqlx::PgConnection;
use uuid::Uuid;

const DISABLED: &str =
    "ACME/Let's Encrypt is not enabled. Run 'flynn-host acme configure' and 'flynn-host acme enable' first.";

/// Emits a change event without the private key. Clients that need the key fetch it.
pub fn emit(change: &mut Change, certificate: &ManagedCertificate) {
    let redacted = certificate.clone().without_key();
    change.emit(NewEvent::new(EventType::ManagedCertificate, &certificate.id, &redacted));
}

/// Has the failed orders of a zone, or of all zones, repeated at once.
pub async fn retry_failed(change: &mut Change, zone: Option<&str>) -> Result<()> {
    for certificate in store::managed_certificate::retry_failed(change.sql(), zone).await? {
        emit(change, &certificate);
    }
    Ok(())
}

/// Stores the settings of ACME. The failures and rate limits of one account say nothing about another.
pub async fn set_config(change: &mut Change, config: &WithExternalAccount<AcmeConfig>) -> Result<()> {
    let account_of = |config: WithExternalAccount<AcmeConfig>| {
        (config.object.directory_url, config.object.contact_email, config.external_account)
    };

    let before = account_of(store::acme::config(change.sql()).await?);
    store::acme::set_config(change.sql(), config).await?;
    if account_of(store::acme::config(change.sql()).await?) != before {
        retry_failed(change, None).await?;
    }
    Ok(())
}

/// Returns a domain in the form that the table stores.
fn domain_of(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Assigns the managed certificate of a domain to a route. The route's own certificate stays as a fallback.
pub(crate) async fn attach(change: &mut Change, route_id: Uuid, domain: &str) -> Result<()> {
    if !store::acme::config(change.sql()).await?.object.enabled {
        return Err(invalid("", DISABLED));
    }
    store::route::set_managed_domain(change.sql(), route_id, Some(domain)).await?;
    let certificate = store::managed_certificate::attach(change.sql(), route_id, &domain_of(domain)).await?;
    emit(change, &certificate);
    Ok(())
}

/// Returns the managed certificate that a route presents, if any.
pub(crate) async fn presented(sql: &mut PgConnection, route: &Route) -> Result<Option<Certificate>> {
    let mut one = [Route { certificate: None, ..route.clone() }];
    present(sql, &mut one).await?;
    let [route] = one;
    Ok(route.certificate)
}

/// Fills in the managed certificates that routes present, for clients. Routers already know them.
///
/// A wildcard stays out, because it also serves the names of other apps.
pub async fn present(sql: &mut PgConnection, routes: &mut [Route]) -> Result<()> {
    let domains = routes.iter().map(|route| domain_of(&route.managed_certificate_domain));
    let domains: Vec<String> = domains.filter(|domain| !domain.is_empty() && !domain.starts_with("*.")).collect();
    if domains.is_empty() {
        return Ok(());
    }
    let presented = store::managed_certificate::presented(sql, &domains).await?;
    for route in routes {
        if let Some(certificate) = presented.get(&domain_of(&route.managed_certificate_domain)) {
            route.certificate = Some(certificate.clone());
        }
    }
    Ok(())
}
