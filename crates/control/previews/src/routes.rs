//! Copies the parent's routes for a preview, with their passwords and networks. The preview of a private app is private too.

use std::collections::BTreeMap;

use flynn_core::{ApiState, routes};
use flynn_projects::StoredProject;
use flynn_store::{self as store, Change, Result};
use flynn_types::controller::App;
use flynn_types::router::{Route, RouteKind, RoutePolicy};
use sqlx::PgConnection;

use crate::parent::Parent;

pub(crate) struct Routes<'a> {
    pub(crate) api: &'a ApiState,
    pub(crate) parent: &'a Parent,
    pub(crate) is_fork: bool,
}

impl Routes<'_> {
    /// Adds the routes below a new app's own name.
    pub(crate) async fn add(&self, change: &mut Change, original: &App, app: &App) -> Result<()> {
        let has_acme = store::acme::config(change.sql()).await?.object.enabled;
        let restrictions = restrictions(change.sql(), original).await?;
        let settings = settings(change.sql(), original).await?;
        for (domain, wants_certificate) in self.domains_of(&app.name) {
            let is_managed = has_acme && wants_certificate;
            for (path, policy) in &restrictions {
                let mut route = Route { domain: domain.clone(), path: path.clone(), ..settings.clone() };
                // Browsers would refuse the cluster's own certificate.
                route.https_redirect &= is_managed;
                if is_managed && path == "/" {
                    route.managed_certificate_domain.clone_from(&domain);
                }
                self.insert(change, app, route, policy).await?;
            }
        }
        Ok(())
    }

    /// Returns the address that the app with this name has or will have.
    pub(crate) async fn url_of(&self, sql: &mut PgConnection, name: &str) -> Result<String> {
        let has_acme = store::acme::config(sql).await?.object.enabled;
        let (domain, wants_certificate) = self.domains_of(name).pop().unwrap_or_default();
        Ok(format!("{}://{domain}/", if has_acme && wants_certificate { "https" } else { "http" }))
    }

    /// Where an app of the parent serves a path on the domain of another app, its copy serves that path on the other's copy.
    pub(crate) async fn add_shared_paths(
        &self,
        change: &mut Change,
        original: &StoredProject,
        copy: &StoredProject,
    ) -> Result<()> {
        let mut roots = BTreeMap::new();
        let mut paths = Vec::new();
        for (service, member) in &copy.members {
            let Some(counterpart) = original.members.get(service) else { continue };
            for (route, policy) in web_routes(change.sql(), &counterpart.owned.app).await? {
                if route.path == "/" {
                    roots.insert(route.domain, &member.owned.app);
                } else {
                    paths.push((&member.owned.app, route, policy));
                }
            }
        }

        // If two domains have the same path, the restricted route wins.
        paths.sort_by_key(|(.., policy)| !policy.is_private());
        for (app, route, policy) in paths {
            let Some(owner) = roots.get(&route.domain).filter(|owner| owner.id != app.id) else { continue };
            for (root, _) in web_routes(change.sql(), owner).await?.into_iter().filter(|(root, _)| root.path == "/") {
                if !store::route::has_http(change.sql(), &root.domain, 0, &route.path, None).await? {
                    let new = Route {
                        domain: root.domain,
                        path: route.path.clone(),
                        sticky: route.sticky,
                        backend_protocol: route.backend_protocol.clone(),
                        https_redirect: root.https_redirect,
                        ..Route::default()
                    };
                    self.insert(change, app, new, &policy).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns each domain, and whether it should get a certificate.
    fn domains_of(&self, name: &str) -> Vec<(String, bool)> {
        let (default, further) = (&self.api.config.default_route_domain, &self.parent.settings.domain);
        let mut domains = vec![(format!("{name}.{default}"), self.api.config.auto_tls)];
        if !further.is_empty() && further != default && !self.is_fork {
            domains.push((format!("{name}.{further}"), true));
        }
        domains
    }

    async fn insert(&self, change: &mut Change, app: &App, route: Route, policy: &RoutePolicy) -> Result<()> {
        let route = Route { service: web_service(app), ..route };
        let route = routes::insert(self.api, change, Some(&self.parent.caller()), app, route, Some(true)).await?;
        routes::set_policy(change, app, &route, policy.clone()).await.map(drop)
    }
}

pub(crate) async fn is_public(sql: &mut PgConnection, app: &App) -> Result<bool> {
    Ok(!web_routes(sql, app).await?.is_empty())
}

fn web_service(app: &App) -> String {
    format!("{}-web", app.service_prefix())
}

/// Returns the app's HTTP routes, each with the part of its policy that keeps visitors out.
async fn http_routes(sql: &mut PgConnection, app: &App) -> Result<Vec<(Route, RoutePolicy)>> {
    let reference = routes::parent_ref(app);
    let mut policies = store::route_policy::list(sql, Some(&reference), None).await?;
    let mut found = Vec::new();
    for route in
        store::route::list(sql, Some(&reference)).await?.into_iter().filter(|route| route.kind == RouteKind::Http)
    {
        let RoutePolicy { users, allowed_networks, .. } = policies.remove(&route.id).unwrap_or_default();
        found.push((route, RoutePolicy { users, allowed_networks, ..RoutePolicy::default() }));
    }
    Ok(found)
}

async fn web_routes(sql: &mut PgConnection, app: &App) -> Result<Vec<(Route, RoutePolicy)>> {
    let mut found = http_routes(sql, app).await?;
    found.retain(|(route, _)| route.service == web_service(app));
    Ok(found)
}

/// Returns a route with the settings that the app's code may depend on. If its domains differ, any setting counts.
async fn settings(sql: &mut PgConnection, original: &App) -> Result<Route> {
    let mut settings = Route::default();
    for (route, _) in web_routes(sql, original).await?.into_iter().filter(|(route, _)| route.path == "/") {
        settings.sticky |= route.sticky;
        settings.https_redirect |= route.https_redirect;
        if settings.backend_protocol.is_empty() {
            settings.backend_protocol = route.backend_protocol;
        }
    }
    Ok(settings)
}

/// Returns the policies of `/` and of each restricted path.
async fn restrictions(sql: &mut PgConnection, original: &App) -> Result<BTreeMap<String, RoutePolicy>> {
    let all = http_routes(sql, original).await?;
    let has_root = all.iter().any(|(route, _)| route.path == "/");
    let restricted = all.into_iter().filter(|(_, policy)| policy.is_private());
    let mut by_path: BTreeMap<_, _> = restricted.map(|(route, policy)| (route.path, policy)).collect();

    // An app that only serves a restricted path must not be open at its new root.
    let of_root = by_path.values().next().filter(|_| !has_root).cloned().unwrap_or_default();
    by_path.entry("/".to_owned()).or_insert(of_root);
    Ok(by_path)
}
