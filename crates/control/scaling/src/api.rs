//! The endpoints for sleep and autoscaling.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Permission};
use flynn_core::{ApiState, apps, audit, routes};
use flynn_endpoints::{Endpoints, Input};
use flynn_store::{self as store, HasUuid as _, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::App;
use flynn_types::router::RouteKind;
use flynn_types::scaling::{Autoscale, QueueLength, Scaling, ScalingSettings, Sleep};
use sqlx::PgConnection;

use crate::resize::scalable_release;
use crate::table;

/// A caller who may scale an app may also let it scale itself.
const OPERATE: Permission = Permission::App(Action::Operate);

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/scaling", Permission::App(Action::Read), "Sleep and autoscaling of an app", read)
        .put("/apps/{app}/sleep", OPERATE, "Let an app sleep while it has no requests", set_sleep)
        .request::<Sleep>()
        .delete("/apps/{app}/sleep", OPERATE, "Turn sleep off", end_sleep)
        .put("/apps/{app}/autoscale/{process}", OPERATE, "Scale a process type by its load", set_rule)
        .request::<Autoscale>()
        .delete("/apps/{app}/autoscale/{process}", OPERATE, "Turn the autoscaling of a process type off", end_rule)
        .put("/apps/{app}/autoscale/{process}/queue", OPERATE, "Report the length of a queue", report_queue)
        .request::<QueueLength>()
}

async fn read(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Scaling>> {
    let settings = ScalingSettings::of(&app.meta);
    let mut scaling = Scaling { settings, ..Scaling::default() };
    let sql = &mut *api.sql().await?;

    if scaling.settings.sleep.is_some() {
        scaling.asleep = store::health::sleeping_types(sql, &[app.uuid()?]).await?.remove(&app.id).unwrap_or_default();
        scaling.warnings = sleep_warnings(sql, &app).await?;
    }
    if !scaling.settings.autoscale.is_empty() {
        scaling.problems = table::problems(sql, app.uuid()?).await?;
        scaling.problems.retain(|kind, _| scaling.settings.autoscale.contains_key(kind));
    }
    Ok(Json(scaling))
}

async fn sleep_warnings(sql: &mut PgConnection, app: &App) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    let own = store::route::list(sql, Some(&routes::parent_ref(app))).await?;
    if own.iter().all(|route| route.kind != RouteKind::Http) {
        warnings.push("The app stays awake, because it has no HTTP route that could wake it.".to_owned());
    }

    for route in own.iter().filter(|route| route.kind != RouteKind::Http || !route.drain_backends) {
        let cause = if route.drain_backends { "cannot wake them" } else { "does not drain them" };
        let address = routes::address(route);
        warnings.push(format!("The jobs of {} stay awake, because the route {address} {cause}.", route.service));
    }
    if let Some(project) = store::project::name_of(sql, app.uuid()?).await? {
        warnings.push(format!("Other apps of the project {project} wake this app only through its public address."));
    }
    Ok(warnings)
}

async fn edit(api: ApiState, app: &App, apply: impl FnOnce(&mut ScalingSettings)) -> Result<Json<Scaling>> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let mut settings = ScalingSettings::of(&app.meta);
    apply(&mut settings);
    let app = apps::set_scaling(&api, &mut change, &app, &settings).await?;
    change.commit().await?;

    api.wakeups.autoscaler.wake();
    read(State(api), Authorized(app)).await
}

async fn set_sleep(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Input(sleep): Input<Sleep>,
) -> Result<Json<Scaling>> {
    sleep.check().map_err(|reason| invalid("", reason))?;
    audit::describe(format!("Sleep after {} without requests", sleep.after));
    edit(api, &app, |settings| settings.sleep = Some(sleep)).await
}

async fn end_sleep(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Scaling>> {
    edit(api, &app, |settings| settings.sleep = None).await
}

async fn set_rule(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, kind)): Path<(String, String)>,
    Input(rule): Input<Autoscale>,
) -> Result<Json<Scaling>> {
    let release = scalable_release(&mut *api.sql().await?, &app, &kind).await?;
    if rule.requests.is_some() && release.processes[&kind].ports.is_empty() {
        return Err(invalid("", format!("{kind} gets no requests: scale it by cpu or queue")));
    }

    table::set_problem(&mut *api.sql().await?, app.uuid()?, &kind, "").await?;
    audit::describe(format!("Autoscale {kind} with {rule}"));
    edit(api, &app, |settings| settings.autoscale.extend([(kind, rule)])).await
}

async fn end_rule(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, kind)): Path<(String, String)>,
) -> Result<Json<Scaling>> {
    if !ScalingSettings::of(&app.meta).autoscale.contains_key(&kind) {
        return Err(invalid(
            "",
            format!("{kind:?} does not scale by itself: `flynn autoscale` lists the types that do"),
        ));
    }
    audit::describe(format!("Turn the autoscaling of {kind} off"));
    edit(api, &app, |settings| settings.autoscale.retain(|other, _| *other != kind)).await
}

async fn report_queue(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, kind)): Path<(String, String)>,
    Input(QueueLength { length }): Input<QueueLength>,
) -> Result<()> {
    if ScalingSettings::of(&app.meta).autoscale.get(&kind).is_none_or(|rule| rule.queue.is_none()) {
        return Err(invalid("", format!("{kind:?} does not scale by a queue: give it a target such as queue=100")));
    }

    // Apps report every few seconds. The audit log has the changes that follow from the reports.
    audit::with(|draft| draft.is_due = false);
    table::set_queue_length(&mut *api.sql().await?, app.uuid()?, &kind, length).await
}
