//! Finds everything that would connect an app with another team after a move.

use std::collections::BTreeSet;

use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::{AppUuid, Result};
use flynn_types::router::{Route, RouteKind};
use sqlx::PgConnection;

use crate::state::ApiState;
use crate::{network, routes};

/// Returns one line for each thing that the app shares with apps or people outside of `team`, with the command that ends it.
///
/// The caller holds the lock of the app and that of all routes.
pub async fn outside_of(api: &ApiState, sql: &mut PgConnection, own: &OwnedApp, team: &str) -> Result<Vec<String>> {
    let mut search = Search { api, sql, own, team, lines: Vec::new() };
    search.add_project().await?;
    search.add_databases().await?;
    search.add_links().await?;
    search.add_routes().await?;
    search.add_roles().await?;
    Ok(search.lines)
}

struct Search<'a> {
    api: &'a ApiState,
    sql: &'a mut PgConnection,
    own: &'a OwnedApp,
    team: &'a str,
    lines: Vec<String>,
}

impl Search<'_> {
    fn is_outside(&self, other: &OwnedApp) -> bool {
        other.id != self.own.id && other.team != self.team
    }

    async fn add_project(&mut self) -> Result<()> {
        if let Some(name) = store::project::name_of(self.sql, self.own.id).await?.filter(|_| self.own.team != self.team)
        {
            self.lines.push(format!("the project {name}: flynn project delete {name} --keep-apps"));
        }
        Ok(())
    }

    async fn add_databases(&mut self) -> Result<()> {
        for resource in store::resource::of_app(self.sql, self.own.id).await? {
            let id = store::parse_uuid(&resource.id)?;
            let mut outside = store::access::of_resource(self.sql, id).await?;
            outside.retain(|other| self.is_outside(other));

            // The data stays with the app that has had it longest.
            let first = store::attachment::first_user(self.sql, id).await?;
            let own = &self.own.app.name;
            if let Some(owner) = outside.iter().find(|other| Some(other.id) == first) {
                let owner = &owner.app.name;
                self.lines.push(format!("a database, which {owner} keeps: flynn -a {own} resource detach {id}"));
                continue;
            }
            for name in outside.iter().map(|other| &other.app.name) {
                self.lines
                    .push(format!("a database, which {own} takes from {name}: flynn -a {name} resource detach {id}"));
            }
        }
        Ok(())
    }

    async fn add_links(&mut self) -> Result<()> {
        if self.api.discoverd().is_none() {
            return Ok(());
        }
        let policy = network::policy(self.api).await?;
        for (source, target) in network::links(self.sql, &policy, Some(self.own)).await? {
            if self.is_outside(&source) || self.is_outside(&target) {
                let (source, target) = (source.app.name, target.app.name);
                self.lines.push(format!("the link from {source} to {target}: flynn -a {source} unlink {target}"));
            }
        }
        Ok(())
    }

    async fn add_routes(&mut self) -> Result<()> {
        let parent_ref = routes::parent_ref(&self.own.app);
        let (own_routes, other_routes): (Vec<_>, Vec<_>) =
            store::route::list(self.sql, None).await?.into_iter().partition(|route| route.parent_ref == parent_ref);
        let services = store::release::services_of(self.sql, self.own.id).await?;
        let domains: BTreeSet<_> = own_routes.iter().filter_map(domain_of).collect();

        let routed = own_routes.iter().map(|route| &route.service);
        for service in services.iter().chain(routed).collect::<BTreeSet<_>>() {
            for other in store::access::of_service(self.sql, service).await? {
                if self.is_outside(&other) {
                    let name = other.app.name;
                    self.lines
                        .push(format!("the service {service}, with {name}: remove the route or the releases with it"));
                }
            }
        }

        for route in &own_routes {
            if let Some(reservation) = routes::reserved::of_other_team(self.api, self.sql, route, self.team).await? {
                let remedy = removal(&self.own.app.name, route);
                self.lines.push(format!("{}, which is reserved for {}: {remedy}", route.domain, reservation.team));
            }
        }

        for route in &other_routes {
            let shares_domain = domain_of(route).is_some_and(|domain| domains.contains(&domain));
            if !shares_domain && !services.contains(&route.service) {
                continue;
            }
            let app_id = AppUuid::parse(route.parent_ref.trim_start_matches("controller/apps/"))?;
            let other = store::access::get(self.sql, app_id).await?;
            if self.is_outside(&other) {
                let name = &other.app.name;
                self.lines.push(format!("the route {}, with {name}: {}", routes::address(route), removal(name, route)));
            }
        }
        Ok(())
    }

    async fn add_roles(&mut self) -> Result<()> {
        let name = &self.own.app.name;
        for grant in store::grant::list(self.sql, "", Some(self.own.id)).await? {
            let (email, role) = (grant.email, grant.role);
            self.lines.push(format!("the role {role} of {email}: flynn -a {name} access remove {email}"));
        }
        Ok(())
    }
}

fn domain_of(route: &Route) -> Option<String> {
    (route.kind == RouteKind::Http).then(|| route.domain.trim_end_matches('.').to_ascii_lowercase())
}

fn removal(app: &str, route: &Route) -> String {
    format!("flynn -a {app} route remove {}/{}", store::route::name(route.kind), route.id)
}
