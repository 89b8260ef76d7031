//! Creates and purges the apps of previews and seeds.

use std::collections::BTreeMap;

use flynn_core::deleted::{self, Deletion};
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::{ApiState, apps, routes};
use flynn_next_release::UNTRUSTED_CODE;
use flynn_store::access::OwnedApp;
use flynn_store::{self as store, AppUuid, Change, Error, HasUuid as _, Result};
use flynn_types::access::AuditEntry;
use flynn_types::controller::{App, EventType};
use flynn_types::error::ErrorCode;
use flynn_types::preview;
use flynn_types::router::RouteKind;
use flynn_types::scaling::SLEEP_AFTER;
use sqlx::PgConnection;
use uuid::Uuid;

use crate::parent::{AUTHOR, Parent};

/// The parent's settings that say how its code is built and started.
const INHERITED_META: [&str; 6] = ["build.", "cron.", "deploy.", "health.", "heroku.", "release."];

/// Returns the transaction that creates an app without routes, and that app. Its name leaves room for `-web` in a DNS label.
pub(crate) async fn begin(api: &ApiState, parent: &Parent, suffix: &str, is_fork: bool) -> Result<(Change, App)> {
    let name = format!("{}-{suffix}", format!("{:.25}", parent.owned.app.name).trim_end_matches('-'));
    let mut new = modelled_on(&parent.owned.app, name, is_fork);
    new.meta.insert(SLEEP_AFTER.to_owned(), parent.settings.sleep.clone());

    match begin_creation(api, parent, new.clone()).await {
        Err(Error::Api(refusal)) if refusal.code == ErrorCode::ObjectExists => {
            new.name = with_random_suffix(&new.name);
            begin_creation(api, parent, new).await
        }
        created => created,
    }
}

pub(crate) fn with_random_suffix(name: &str) -> String {
    format!("{name}-{:.4}", Uuid::new_v4().to_string())
}

/// Returns a new app that is built and started like the original.
pub(crate) fn modelled_on(original: &App, name: String, is_fork: bool) -> App {
    let mut meta = original.meta.clone();
    meta.retain(|key, _| INHERITED_META.iter().any(|start| key.starts_with(start)));
    if is_fork {
        meta.insert(UNTRUSTED_CODE.to_owned(), "true".to_owned());
    }
    App { name, meta, deploy_timeout: original.deploy_timeout, ..App::default() }
}

pub(crate) async fn begin_creation(api: &ApiState, parent: &Parent, mut new: App) -> Result<(Change, App)> {
    let (own, team) = (&parent.owned.app, &parent.owned.team);
    new.meta.insert(preview::PARENT.to_owned(), own.id.clone());
    let (mut change, app) = apps::begin_creation(api, &parent.caller(), new, team.clone()).await?;

    record(change.sql(), &app, team, format!("Create the app for the previews of {}", own.name)).await?;
    Ok((change, app))
}

/// Lets a child trust the git servers that its parent has seen.
pub(crate) async fn copy_host_keys(sql: &mut PgConnection, parent: &Parent, children: &[AppUuid]) -> Result<()> {
    let mut keys = BTreeMap::new();
    for original in parent.apps() {
        for key in store::host_key::of_app(sql, original.id).await? {
            keys.entry((key.host.clone(), key.algorithm.clone())).or_insert(key);
        }
    }

    for child in children {
        for key in keys.values() {
            store::host_key::insert(sql, *child, key).await?;
        }
    }
    Ok(())
}

/// Takes the next step towards deleting apps with their data. Call it until all of them are gone.
///
/// They go one by one, because a worker of an earlier version never deletes the shared database of apps that go together.
pub(crate) async fn purge(api: &ApiState, ids: &[AppUuid]) -> Result<()> {
    let mut change = api.change().await?;
    let remaining = store::access::get_all(change.sql(), ids).await?;
    let mut is_busy = false;
    for owned in &remaining {
        is_busy |=
            store::app::is_being_deleted(change.sql(), owned.id).await? || cancel_work(change.sql(), owned.id).await?;
    }
    change.commit().await?;

    if let Some(owned) = remaining.first().filter(|_| !is_busy) {
        remove_path_routes(api, &remaining).await?;
        deleted::delete_app(api, PlatformGuard::ENFORCED, &owned.app, Deletion::Purge).await?;
        record(&mut *api.sql().await?, &owned.app, &owned.team, "Delete the app with its data".to_owned()).await?;
    }
    Ok(())
}

/// The route of a domain cannot be deleted while another app has a path on that domain.
async fn remove_path_routes(api: &ApiState, apps: &[OwnedApp]) -> Result<()> {
    let mut change = api.change().await?;
    store::route::lock_all(change.sql()).await?;
    for owned in apps {
        let own = store::route::list(change.sql(), Some(&routes::parent_ref(&owned.app))).await?;
        for route in own.iter().filter(|route| route.kind == RouteKind::Http && route.path != "/") {
            store::route::delete(change.sql(), route.kind, store::parse_uuid(&route.id)?).await?;
            change.emit(routes::event(EventType::RouteDeletion, route));
        }
    }
    change.commit().await
}

/// Returns whether some work still goes on. That could add a database or an image that the deletion has not seen.
async fn cancel_work(sql: &mut PgConnection, id: AppUuid) -> Result<bool> {
    let mut is_busy = cancel_builds(sql, id).await?;
    for operation in flynn_operations::of_app(sql, id.0).await? {
        is_busy |= !operation.state.has_ended();
        if operation.can_cancel {
            let cancelled = flynn_operations::cancel(sql, id.0, store::parse_uuid(&operation.id)?, AUTHOR).await;
            cancelled.map_err(flynn_core::operations::request_error)?;
        }
    }
    Ok(is_busy)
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
