//! Checks an app's new settings for sleep and autoscaling, and passes them on to routers and schedulers.

use flynn_store as store;
use flynn_store::{Change, HasUuid as _, Result, invalid};
use flynn_types::controller::{App, EventType};
use flynn_types::router::RouteKind;
use flynn_types::scaling::ScalingSettings;
use sqlx::PgConnection;

use crate::state::ApiState;
use crate::{network, routes};

pub(super) async fn check_and_announce(api: &ApiState, change: &mut Change, old: &App, new: &App) -> Result<()> {
    ScalingSettings::check_change(&old.meta, &new.meta).map_err(|reason| invalid("", reason))?;
    let before = ScalingSettings::of(&old.meta);
    let after = ScalingSettings::of(&new.meta);
    if before == after {
        return Ok(());
    }

    if new.is_system() && after != ScalingSettings::default() {
        return Err(invalid("", format!("the system app {} can neither sleep nor scale by itself", new.name)));
    }
    let limit = api.config.max_jobs_per_process_type;
    if after.autoscale.values().any(|rule| i64::from(rule.max) > limit) {
        return Err(invalid("max", format!("may be {limit}; the controller's MAX_JOBS_PER_PROCESS_TYPE sets that")));
    }
    if before.sleep.is_none() && after.sleep.is_some() {
        check_not_linked(api, change.sql(), new).await?;
    }

    if before.sleep != after.sleep {
        store::formation::touch(change.sql(), new.uuid()?).await?;
    }
    if before.demand_rule() != after.demand_rule() {
        // Routers read a route's policy again after each of its events. The lock keeps an event from undoing a newer change.
        store::route::lock_all(change.sql()).await?;
        let own = store::route::list(change.sql(), Some(&routes::parent_ref(new))).await?;
        for route in own.iter().filter(|route| route.kind == RouteKind::Http) {
            change.emit(routes::event(EventType::Route, route));
        }
    }
    Ok(())
}

/// The connections of a link pass no router, so they would not wake the app.
async fn check_not_linked(api: &ApiState, sql: &mut PgConnection, app: &App) -> Result<()> {
    if api.discoverd().is_none() {
        return Ok(());
    }

    let own = store::access::get(sql, app.uuid()?).await?;
    let links = network::links(sql, &network::policy(api).await?, Some(&own)).await?;
    let Some((source, _)) = links.iter().find(|(_, target)| target.id == own.id) else { return Ok(()) };
    let (source, name) = (&source.app.name, &app.name);
    let remedy = format!("use its public address, and type `flynn -a {source} unlink {name}`");
    Err(invalid("", format!("{name} cannot sleep, because the link from {source} would not wake it: {remedy}")))
}
