//! Refuses changes that would remove a part of the platform. Most of them could not be undone, because the next command
//! would need that very part.

use std::collections::BTreeMap;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use flynn_catalogue::Component;
use flynn_store as store;
use flynn_store::{Error, HasUuid, Result, invalid};
use flynn_types::controller::{App, Formation, Release, Resource, app_meta};
use flynn_types::engine::InstanceName;
use flynn_types::router::Route;
use sqlx::PgConnection;

use crate::hosts;
use crate::state::ApiState;

/// Checks the changes of one request, unless that has `?force=true`.
#[derive(Clone, Copy)]
pub struct PlatformGuard {
    is_forced: bool,
}

impl<S: Sync> FromRequestParts<S> for PlatformGuard {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        Ok(Self { is_forced: parts.uri.query().unwrap_or_default().split('&').any(|pair| pair == "force=true") })
    }
}

fn refusal(part: &Component, rule: &str) -> Error {
    let consequence = part.consequence_of_loss.as_deref().unwrap_or_default();
    invalid("", format!("{} is part of the cluster, and {rule}: otherwise {consequence}", part.name))
}

impl PlatformGuard {
    pub const ENFORCED: Self = Self { is_forced: false };
    /// Allows everything, as `?force=true` does.
    pub const FORCED: Self = Self { is_forced: true };

    /// Returns `None` for an app that needs no protection, such as one whose forced deletion the worker is carrying out.
    async fn protected(self, sql: &mut PgConnection, app: &App) -> Result<Option<Component>> {
        let part = Component::of(app).cloned().or_else(|| InstanceName::of(app).map(Component::of_instance));
        let Some(part) = part.filter(|part| part.is_required() && !self.is_forced) else {
            return Ok(None);
        };
        Ok((!store::app::is_being_deleted(sql, app.uuid()?).await?).then_some(part))
    }

    pub async fn check_deletion(self, sql: &mut PgConnection, app: &App) -> Result<()> {
        if let Some(part) = self.protected(sql, app).await? {
            return Err(refusal(&part, "must not be deleted"));
        }
        // Not `is_system`: databases that providers create are system apps too, and are deleted routinely.
        if app.is_critical() && !self.is_forced {
            return Err(invalid("", format!("{} is part of the cluster: delete it with ?force=true", app.name)));
        }
        Ok(())
    }

    pub async fn check_meta(self, sql: &mut PgConnection, app: &App, meta: &BTreeMap<String, String>) -> Result<()> {
        match self.protected(sql, app).await? {
            Some(part) if meta.get(app_meta::SYSTEM) != app.meta.get(app_meta::SYSTEM) => {
                Err(refusal(&part, "must stay a system app"))
            }
            _ => Ok(()),
        }
    }

    /// Refuses the release of another program, as from a `git push` to the wrong app.
    pub async fn check_release(self, sql: &mut PgConnection, app: &App, new: &Release) -> Result<()> {
        let Some(part) = self.protected(sql, app).await? else { return Ok(()) };
        let Some(current) = store::release::current_of(sql, app).await? else { return Ok(()) };

        // The client deploys a release without the variables before it deletes a database.
        if current.env.contains_key("PGDATABASE") && !new.env.contains_key("PGDATABASE") {
            return Err(refusal(&part, "needs its database"));
        }
        for (name, process) in &part.declaration.processes {
            let provides_service = |release: &Release| {
                release.processes.get(name).is_some_and(|kind| kind.service == process.spec.service)
            };
            if provides_service(&current) && !provides_service(new) {
                return Err(refusal(
                    &part,
                    &format!("needs the process type {name} with the service {}", process.spec.service),
                ));
            }
        }
        Ok(())
    }

    pub async fn check_resource_removal(self, sql: &mut PgConnection, app: &App, resource: &Resource) -> Result<()> {
        let Some(part) = self.protected(sql, app).await? else { return Ok(()) };
        let env = store::release::current_of(sql, app).await?.unwrap_or_default().env;
        if resource.env.get("PGDATABASE").is_some_and(|name| env.get("PGDATABASE") == Some(name)) {
            return Err(refusal(&part, "needs its database"));
        }
        Ok(())
    }

    /// Refuses to take away the last route to the controller.
    pub async fn check_route_removal(
        self,
        api: &ApiState,
        sql: &mut PgConnection,
        app: &App,
        route: &Route,
    ) -> Result<()> {
        let Some(part) = self.protected(sql, app).await? else { return Ok(()) };
        // Any other route can be added again.
        if route.service != "controller" {
            return Ok(());
        }

        // Clients cannot reach the API by the dashboard's route.
        let mut routes = store::route::list(sql, Some(&route.parent_ref)).await?;
        routes.retain(|other| !api.config.dashboard_hosts().contains(&other.domain));
        if routes.iter().any(|other| other.id != route.id && other.service == route.service) {
            return Ok(());
        }
        Err(refusal(&part, "needs its route"))
    }

    /// Checks new counts and tags for the formation of a release. Process types that `update` omits stay as they are.
    pub async fn check_scale(
        self,
        api: &ApiState,
        sql: &mut PgConnection,
        app: &App,
        release: &Release,
        update: &Formation,
    ) -> Result<()> {
        let Some(part) = self.protected(sql, app).await? else { return Ok(()) };
        // A deployment may stop old jobs before it starts new ones, and restores the counts if it fails.
        if store::deployment::has_unfinished(sql, app.uuid()?).await? {
            return Ok(());
        }

        let formations = store::formation::of_app(sql, app.uuid()?).await?;
        for (name, process) in &part.declaration.processes {
            let mut before = 0;
            let mut after = update.processes.get(name).copied().unwrap_or_default();
            for formation in &formations {
                let count = formation.processes.get(name).copied().unwrap_or_default();
                before += count;
                if formation.release_id != release.id || !update.processes.contains_key(name) {
                    after += count;
                }
            }

            let is_replicated = release.env.get("SIRENIA_PROCESS").is_some_and(|kind| kind == name)
                && release.env.get("SINGLETON").is_none_or(|value| value != "true");
            let minimum = if is_replicated { process.replicas } else { 1 };
            if after < minimum.min(before) {
                return Err(refusal(&part, &format!("needs at least {name}={minimum}")));
            }

            if let Some(tags) = update.tags.get(name).filter(|tags| !tags.is_empty()) {
                let hosts = hosts::all(api).await?;
                if !hosts.iter().any(|host| tags.iter().all(|(key, value)| host.tags.get(key) == Some(value))) {
                    return Err(refusal(&part, &format!("needs a host with the tags of {name}")));
                }
            }
        }
        Ok(())
    }
}
