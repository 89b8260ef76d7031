//! Copies the routes of the old domain to the new one.

use std::collections::BTreeSet;

use flynn_database::encryption::decrypt_json;
use flynn_types::controller::{DomainMigration, TlsCert};
use flynn_types::router::{Certificate, Route, RouteKind};

use super::{MigrationError, Migrator};

/// Identifies an HTTP route: domain, port and path.
type RouteKey = (String, u16, String);

fn route_key(route: &Route) -> RouteKey {
    (route.domain.to_lowercase(), route.port, route.path.clone())
}

/// Replaces the suffix `old` with `new`. Returns `None` if `domain` is not under `old`.
fn replace_suffix(domain: &str, old: &str, new: &str) -> Option<String> {
    let domain = domain.to_lowercase();
    let old = old.to_lowercase();
    let name = domain.strip_suffix(&old)?;
    (name.is_empty() || name.ends_with('.')).then(|| format!("{name}{new}"))
}

/// Returns the routes to create. A domain's root route comes before its path routes, which require it.
fn route_copies(routes: &[Route], migration: &DomainMigration, certificate: &TlsCert) -> Vec<Route> {
    let mut existing: BTreeSet<RouteKey> = routes.iter().map(route_key).collect();
    let old_certificate = migration.old_tls_cert.as_ref().map(|old| old.cert.trim()).filter(|cert| !cert.is_empty());
    let mut sorted: Vec<_> = routes.iter().filter(|route| route.kind == RouteKind::Http).collect();
    sorted.sort_by_key(|route| (route.path.len(), route_key(route)));
    let mut copies = Vec::new();
    for route in sorted {
        let Some(domain) = replace_suffix(&route.domain, &migration.old_domain, &migration.domain) else { continue };
        let own = route.key_pair().map(|(cert, key)| (cert.to_owned(), key.to_owned()));
        let pair = match own {
            Some((cert, _)) if Some(cert.trim()) == old_certificate => {
                Some((certificate.cert.clone(), certificate.key.clone()))
            }
            own => own,
        };
        let is_managed = !route.managed_certificate_domain.is_empty();
        let copy = Route {
            // The controller assigns a new id. This one leads to the policy.
            id: route.id.clone(),
            kind: RouteKind::Http,
            parent_ref: route.parent_ref.clone(),
            service: route.service.clone(),
            port: route.port,
            leader: route.leader,
            sticky: route.sticky,
            path: route.path.clone(),
            drain_backends: route.drain_backends,
            disable_keep_alives: route.disable_keep_alives,
            maintenance: route.maintenance,
            max_body_bytes: route.max_body_bytes,
            backend_protocol: route.backend_protocol.clone(),
            proxy_protocol: route.proxy_protocol.clone(),
            https_redirect: route.https_redirect,
            hsts: route.hsts,
            // A route with a managed certificate gets one for the new domain too.
            managed_certificate_domain: if is_managed { domain.clone() } else { String::new() },
            certificate: pair.filter(|_| !is_managed).map(|(cert, key)| Certificate {
                cert,
                key,
                ..Certificate::default()
            }),
            domain,
            ..Route::default()
        };
        if existing.insert(route_key(&copy)) {
            copies.push(copy);
        }
    }
    copies
}

impl Migrator<'_> {
    /// Sets the new certificate on the routes that remain from an earlier use of the domain. Clients pin the new
    /// certificate, so the former one would lock them out.
    pub(super) async fn replace_former_certificates(
        &self,
        domain: &str,
        certificate: &TlsCert,
    ) -> Result<(), MigrationError> {
        let query = sqlx::query("SELECT old_tls_cert FROM domain_migrations WHERE old_domain = $1");
        let mut former = BTreeSet::new();
        for row in query.bind(domain).fetch_all(&self.context.pool).await? {
            let old: TlsCert = decrypt_json(&row, "old_tls_cert")?;
            former.insert(old.cert.trim().to_owned());
        }

        let controller = &self.context.controller;
        let routes = self.retry(async || controller.routes().await).await?;
        for route in routes {
            let Ok(mut route) = route else { continue };
            let is_in_domain = replace_suffix(&route.domain, domain, domain).is_some();
            let has_former = route.key_pair().is_some_and(|(cert, _)| former.contains(cert.trim()));
            if !is_in_domain || !has_former {
                continue;
            }

            self.ensure_active().await?;
            let Some(app) = route.parent_ref.strip_prefix("controller/apps/").map(str::to_owned) else { continue };
            route.tls_cert.clone_from(&certificate.cert);
            route.tls_key.clone_from(&certificate.key);
            self.retry(async || controller.update_route(&app, "http", &route.id, &route).await).await?;
        }
        Ok(())
    }

    pub(super) async fn add_routes(
        &self,
        migration: &DomainMigration,
        certificate: &TlsCert,
    ) -> Result<(), MigrationError> {
        let controller = &self.context.controller;
        let routes = self.retry(async || controller.routes().await).await?;
        let policies = self.retry(async || controller.route_policies("").await).await?.unwrap_or_default();
        let readable = routes.into_iter().filter_map(|route| {
            route.inspect_err(|err| tracing::warn!(%err, "cannot read a route: not migrated")).ok()
        });
        for route in route_copies(&readable.collect::<Vec<_>>(), migration, certificate) {
            self.ensure_active().await?;
            let Some(app) = route.parent_ref.strip_prefix("controller/apps/").map(str::to_owned) else { continue };
            match self
                .retry(async || controller.create_route_with_policy(&app, &route, policies.get(&route.id)).await)
                .await
            {
                Ok(_) => {}
                // The app was deleted, or the route already exists.
                Err(MigrationError::Controller(err)) if err.is_not_found() || err.status() == Some(409) => {
                    tracing::info!(domain = route.domain, %err, "route not copied to the new domain");
                }
                Err(err) => return Err(err),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(domain: &str, path: &str, cert: &str) -> Route {
        let certificate = Certificate { cert: cert.into(), key: "k".into(), ..Certificate::default() };
        Route {
            domain: domain.into(),
            path: path.into(),
            service: "s".into(),
            sticky: true,
            certificate: Some(certificate).filter(|certificate| !certificate.cert.is_empty()),
            ..Route::default()
        }
    }

    #[test]
    fn routes_of_the_old_domain_are_copied() {
        let cert = |text: &str| TlsCert { cert: text.into(), key: format!("{text}-key"), ..TlsCert::default() };
        let migration = DomainMigration {
            old_domain: "old.example".into(),
            domain: "new.example".into(),
            old_tls_cert: Some(cert("OLD\n")),
            ..DomainMigration::default()
        };
        let routes = [
            route("shop.old.example", "/deep/", "OLD"),
            route("shop.OLD.example", "/", "OLD"),
            route("own.old.example", "/", "OWN"),
            route("old.example", "/", ""),
            route("there.old.example", "/", ""),
            route("there.new.example", "/", ""),
            route("notold.example", "/", ""),
            route("old.example.com", "/", ""),
            Route { kind: RouteKind::Tcp, ..route("", "", "") },
            Route { managed_certificate_domain: "m.old.example".into(), ..route("m.old.example", "/", "ISSUED") },
        ];
        let copies = route_copies(&routes, &migration, &cert("NEW"));
        let text = |route: &Route| {
            let cert = route.certificate.as_ref().map_or("-", |certificate| &certificate.cert);
            let managed = &route.managed_certificate_domain;
            assert!(route.sticky && route.service == "s");
            format!("{}{} {cert} {managed}", route.domain, route.path)
        };
        let copies: Vec<_> = copies.iter().map(text).collect();
        let expected = [
            "m.new.example/ - m.new.example",
            "new.example/ - ",
            "own.new.example/ OWN ",
            "shop.new.example/ NEW ",
            "shop.new.example/deep/ NEW ",
        ];
        assert_eq!(copies, expected);
    }
}
