//! Creates and purges the apps of previews and seeds.

use std::collections::BTreeMap;

use flynn_core::deleted::{self, Deletion};
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::{ApiState, apps, routes};
use flynn_store::{self as store, AppUuid, Change, Error, HasUuid as _, Result};
use flynn_types::access::AuditEntry;
use flynn_types::controller::App;
use flynn_types::error::ErrorCode;
use flynn_types::preview;
use flynn_types::router::{Route, RoutePolicy};
use flynn_types::scaling::SLEEP_AFTER;
use sqlx::PgConnection;
use uuid::Uuid;

use crate::parent::{AUTHOR, Parent};

/// The parent's settings that say how its code is built and started.
const INHERITED_META: [&str; 6] = ["build.", "cron.", "deploy.", "health.", "heroku.", "release."];

/// Returns the transaction that creates an app without routes, and that app. Its name leaves room for `-web` in a DNS label.
pub(crate) async fn begin(api: &ApiState, parent: &Parent, suffix: &str) -> Result<(Change, App)> {
    let own = &parent.owned.app;
    let mut meta = own.meta.clone();
    meta.retain(|key, _| INHERITED_META.iter().any(|start| key.starts_with(start)));
    meta.insert(preview::PARENT.to_owned(), own.id.clone());
    meta.insert(SLEEP_AFTER.to_owned(), parent.settings.sleep.clone());

    let name = format!("{}-{suffix}", format!("{:.25}", own.name).trim_end_matches('-'));
    let mut new = App { name, meta, deploy_timeout: own.deploy_timeout, ..App::default() };
    let (caller, team) = (parent.caller(), &parent.owned.team);
    let (mut change, app) = match apps::begin_creation(api, &caller, new.clone(), team.clone()).await {
        Err(Error::Api(refusal)) if refusal.code == ErrorCode::ObjectExists => {
            new.name = format!("{}-{:.4}", new.name, Uuid::new_v4().to_string());
            apps::begin_creation(api, &caller, new, team.clone()).await?
        }
        created => created?,
    };

    record(change.sql(), &app, team, format!("Create the app for the previews of {}", own.name)).await?;
    Ok((change, app))
}

/// Adds the routes of a preview, and returns its address.
pub(crate) async fn add_routes(
    api: &ApiState,
    change: &mut Change,
    parent: &Parent,
    app: &App,
    is_fork: bool,
) -> Result<String> {
    let mut domains = vec![(&api.config.default_route_domain, api.config.auto_tls)];
    if !parent.settings.domain.is_empty() && parent.settings.domain != api.config.default_route_domain && !is_fork {
        domains.push((&parent.settings.domain, true));
    }

    let has_acme = store::acme::config(change.sql()).await?.object.enabled;
    let restrictions = restrictions(change.sql(), parent).await?;
    let mut url = String::new();
    for (below, wants_certificate) in domains {
        let domain = format!("{}.{below}", app.name);
        let is_managed = has_acme && wants_certificate;
        url = format!("{}://{domain}/", if is_managed { "https" } else { "http" });

        for (path, policy) in &restrictions {
            let service = format!("{}-web", app.service_prefix());
            let mut route = Route { domain: domain.clone(), path: path.clone(), service, ..Route::default() };
            if is_managed && path == "/" {
                route.managed_certificate_domain.clone_from(&domain);
            }
            let route = routes::insert(api, change, Some(&parent.caller()), app, route, Some(true)).await?;
            routes::set_policy(change, app, &route, policy.clone()).await?;
        }
    }
    Ok(url)
}

/// Returns `/` and each restricted path of the parent, with its users and networks. The preview of a private app is private too.
async fn restrictions(sql: &mut PgConnection, parent: &Parent) -> Result<BTreeMap<String, RoutePolicy>> {
    let reference = routes::parent_ref(&parent.owned.app);
    let mut policies = store::route_policy::list(sql, Some(&reference), None).await?;
    let mut by_path = BTreeMap::from([("/".to_owned(), RoutePolicy::default())]);
    for route in store::route::list(sql, Some(&reference)).await? {
        let RoutePolicy { users, allowed_networks, .. } = policies.remove(&route.id).unwrap_or_default();
        if !users.is_empty() || !allowed_networks.is_empty() {
            by_path.insert(route.path, RoutePolicy { users, allowed_networks, ..RoutePolicy::default() });
        }
    }
    Ok(by_path)
}

/// Takes the next step towards deleting an app with its data. Call it until the app is gone.
pub(crate) async fn purge(api: &ApiState, id: AppUuid) -> Result<()> {
    let mut change = api.change().await?;
    let Some(owned) = store::access::get_all(change.sql(), &[id]).await?.pop() else { return Ok(()) };
    if store::app::is_being_deleted(change.sql(), id).await? {
        return Ok(());
    }

    // Work that goes on could add a database or an image that the deletion has not seen.
    let mut is_busy = cancel_builds(change.sql(), id).await?;
    for operation in flynn_operations::of_app(change.sql(), id.0).await? {
        is_busy |= !operation.state.has_ended();
        if operation.can_cancel {
            let cancelled =
                flynn_operations::cancel(change.sql(), id.0, store::parse_uuid(&operation.id)?, AUTHOR).await;
            cancelled.map_err(flynn_core::operations::request_error)?;
        }
    }
    change.commit().await?;

    if !is_busy {
        deleted::delete_app(api, PlatformGuard::ENFORCED, &owned.app, Deletion::Purge).await?;
        record(&mut *api.sql().await?, &owned.app, &owned.team, "Delete the app with its data".to_owned()).await?;
    }
    Ok(())
}

/// Lets a preview that somebody has kept behave like any other app. Does nothing for a deleted one.
pub(crate) async fn make_ordinary(api: &ApiState, id: AppUuid) -> Result<()> {
    let mut change = api.change().await?;
    let Some(owned) = store::access::get_all(change.sql(), &[id]).await?.pop() else { return Ok(()) };
    let old = store::app::lock(change.sql(), &owned.app.id).await?;
    let mut new = old.clone();
    new.meta.remove(preview::PARENT);
    apps::save(api, &mut change, &old, &new).await?;
    change.commit().await
}

/// Returns whether the app has had an unfinished build.
pub(crate) async fn cancel_builds(sql: &mut PgConnection, id: AppUuid) -> Result<bool> {
    let mut builds = store::build::of_app(sql, id).await?;
    builds.retain(|build| !build.state.has_ended());
    for build in &builds {
        store::build::cancel(sql, store::parse_uuid(&build.id)?).await?;
    }
    Ok(!builds.is_empty())
}

async fn record(sql: &mut PgConnection, app: &App, team: &str, description: String) -> Result<()> {
    let (actor, team) = (AUTHOR.to_owned(), team.to_owned());
    let entry = AuditEntry { actor, app: app.name.clone(), team, description, ..AuditEntry::default() };
    store::audit::insert(sql, &entry, Some(app.uuid()?)).await
}
