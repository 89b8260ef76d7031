//! Automatic certificates for the names below the cluster's domain.
//!
//! Each route asks for the certificate of its own name. If the cluster has the keys of the DNS zone, the route of the API asks for
//! the wildcard instead. The routers then serve that for all those names, and order no others.

use flynn_store as store;
use flynn_store::{Change, HasUuid as _, NewEvent, Result, invalid};
use flynn_types::acme::{AcmeConfig, WithExternalAccount};
use flynn_types::controller::EventType;
use flynn_types::error::ApiError;
use flynn_types::router::{Route, RouteKind};
use flynn_types::setup::{PlatformCertificates, covering_wildcard};

use super::lookup::{event, parent_ref};
use super::own::own_routes;
use crate::config::vars;
use crate::state::ApiState;
use crate::{audit, managed_certificates, system_env};

/// Leaves the cluster as a bootstrap with an email address does. The controller restarts for that, without a failed request.
pub async fn enable(api: &ApiState, request: PlatformCertificates) -> Result<()> {
    if !request.terms_of_service_agreed {
        return Err(invalid("terms_of_service_agreed", "must be true: the certificate authority's terms apply"));
    }
    if !request.directory_url.is_empty() && !request.directory_url.starts_with("https://") {
        return Err(invalid("directory_url", "must begin with https://"));
    }

    let mut change = api.change().await?;
    store::route::lock_all(change.sql()).await?;
    let own = own_routes(change.sql()).await?;
    let (controller, _) = own.ok_or_else(|| ApiError::conflict("the cluster has no system app controller yet"))?;
    if store::deployment::has_unfinished(change.sql(), controller.uuid()?).await? {
        return Err(ApiError::conflict("the controller is being deployed: try again when that has ended").into());
    }
    configure(&mut change, request).await?;

    // The API's route comes first, so that the routers know of a wildcard before they order the other names.
    let mut routes = routes_without_certificate(api, &mut change).await?;
    routes.sort_by_key(|route| !is_of_api(route, &parent_ref(&controller)));
    for route in routes {
        let is_of_api = is_of_api(&route, &parent_ref(&controller));
        let domain = if is_of_api { domain_for_api(&mut change, &route).await? } else { route.domain.clone() };
        attach(&mut change, &route, &domain).await?;
    }
    audit::describe("Enable automatic certificates for the cluster's domain".to_owned());
    change.commit().await?;

    system_env::deploy(api, &controller.name, &[(vars::AUTO_TLS, "true"), (vars::CA_CERT, "")]).await.map(drop)
}

async fn configure(change: &mut Change, request: PlatformCertificates) -> Result<()> {
    let present = store::acme::config(change.sql()).await?.object.without_key();
    let given_or = |given: String, present: &String| if given.is_empty() { present.clone() } else { given };
    let config = AcmeConfig {
        enabled: true,
        terms_of_service_agreed: true,
        contact_email: given_or(request.contact_email, &present.contact_email),
        directory_url: given_or(request.directory_url, &present.directory_url),
        ..present
    };

    change.emit(NewEvent::new(EventType::AcmeConfig, 1, &config));
    managed_certificates::set_config(change, &WithExternalAccount { object: config, ..Default::default() }).await
}

/// Returns the routes directly below the cluster's domain that have only the cluster's own certificate.
async fn routes_without_certificate(api: &ApiState, change: &mut Change) -> Result<Vec<Route>> {
    let wildcard = format!("*.{}", api.config.default_route_domain);
    let of_cluster = store::release::system_env(change.sql(), "router").await?.remove("TLSCERT").unwrap_or_default();

    let mut routes = store::route::list(change.sql(), None).await?;
    routes.retain(|route| {
        let is_whole_domain = route.kind == RouteKind::Http && route.path == "/" && route.port == 0;
        let is_of_platform = flynn_catalogue::Catalogue::own().reserves_service(&route.service);
        let has_upload = !is_of_platform && route.key_pair().is_some_and(|(cert, _)| cert.trim() != of_cluster.trim());
        is_whole_domain
            && covering_wildcard(&route.domain).as_ref() == Some(&wildcard)
            && route.managed_certificate_domain.is_empty()
            && !has_upload
    });
    Ok(routes)
}

/// The routes of a former domain count too, because clients may still use them.
fn is_of_api(route: &Route, controller_ref: &str) -> bool {
    route.parent_ref == controller_ref && route.domain.starts_with("controller.")
}

async fn domain_for_api(change: &mut Change, route: &Route) -> Result<String> {
    let Some(wildcard) = covering_wildcard(&route.domain) else { return Ok(route.domain.clone()) };
    let has_zone = store::dns_zone::containing(change.sql(), &wildcard).await?.is_some();
    Ok(if has_zone { wildcard } else { route.domain.clone() })
}

/// Follows a change of the zones or of the cluster's domain. The caller holds the lock of all routes.
pub async fn choose_wildcards(change: &mut Change) -> Result<()> {
    let Some((controller, routes)) = own_routes(change.sql()).await? else { return Ok(()) };
    if !store::acme::config(change.sql()).await?.object.enabled {
        return Ok(());
    }

    for route in routes.iter().filter(|route| is_of_api(route, &parent_ref(&controller))) {
        let present = &route.managed_certificate_domain;
        let is_our_choice = *present == route.domain || covering_wildcard(&route.domain).as_ref() == Some(present);
        let domain = domain_for_api(change, route).await?;
        if is_our_choice && domain != *present {
            attach(change, route, &domain).await?;
        }
    }
    Ok(())
}

async fn attach(change: &mut Change, route: &Route, domain: &str) -> Result<()> {
    let id = store::parse_uuid(&route.id)?;
    managed_certificates::attach(change, id, domain).await?;
    let changed = store::route::get(change.sql(), route.kind, id).await?;
    change.emit(event(EventType::Route, &changed));
    Ok(())
}
