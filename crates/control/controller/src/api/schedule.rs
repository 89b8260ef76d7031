//! Scheduled jobs and their runs.

use axum::Json;
use axum::extract::{Path, State};
use chrono::Utc;
use flynn_core::ApiState;
use flynn_core::auth::{Authorized, Permission};
use flynn_core::schedule_times::Times;
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::{AppUuid, Change, HasUuid, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{App, Schedule, ScheduledRun};
use flynn_types::error::ApiError;

use crate::cron;

const MAX_SCHEDULES_PER_APP: usize = 100;

type Reference = Path<(String, String)>;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/schedules", Permission::App(Action::Read), "Schedules of an app", list)
        .post("/apps/{app}/schedules", Permission::App(Action::Run), "Add a schedule", create)
        .request::<Schedule>()
        .delete(
            "/apps/{app}/schedules/{number}",
            Permission::App(Action::Run),
            "Remove a schedule with its history",
            delete,
        )
        .post("/apps/{app}/schedules/{number}/runs", Permission::App(Action::Run), "Start a run now", trigger)
        .get(
            "/apps/{app}/scheduled-runs",
            Permission::App(Action::Read),
            "Runs of an app's schedules, newest first",
            list_runs,
        )
        .get("/apps/{app}/scheduled-runs/{id}", Permission::App(Action::Read), "A run with its output", read_run)
}

async fn list(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<Schedule>>> {
    let mut sql = api.sql().await?;
    Ok(Json(store::schedule::of_app(&mut sql, app.uuid()?).await?))
}

async fn create(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Input(new): Input<Schedule>,
) -> Result<Json<Schedule>> {
    if new.args.first().is_none_or(String::is_empty) {
        return Err(invalid("args", "must name a command"));
    }
    let next = Times::of(&new)?.next_after(Utc::now());
    let next = next.ok_or_else(|| invalid("", format!("the time {:?} never comes", new.expression)))?;

    let mut change = api.change().await?;
    let app_id = store::app::lock(change.sql(), &app.id).await?.uuid()?;
    let existing = store::schedule::of_app(change.sql(), app_id).await?;
    if existing.len() >= MAX_SCHEDULES_PER_APP {
        return Err(invalid("", format!("an app may have {MAX_SCHEDULES_PER_APP} schedules")));
    }
    let created =
        Schedule { number: existing.last().map_or(1, |last| last.number + 1), next_at: Some(next.into()), ..new };
    store::schedule::insert(change.sql(), app_id, &created).await?;
    flynn_core::audit::describe(format!("Add the schedule {} ({})", created.number, created.expression));
    change.commit().await?;

    api.wakeups.schedules.wake();
    Ok(Json(created))
}

async fn lock(change: &mut Change, app: &App, number: &str) -> Result<(AppUuid, Schedule)> {
    let app_id = app.uuid()?;
    let found = store::schedule::lock(change.sql(), app_id, number).await?;
    Ok((app_id, found.ok_or_else(|| ApiError::object_not_found(format!("the app has no schedule {number}")))?))
}

async fn delete(State(api): State<ApiState>, Authorized(app): Authorized, Path((_, number)): Reference) -> Result<()> {
    let mut change = api.change().await?;
    let (app_id, schedule) = lock(&mut change, &app, &number).await?;
    store::schedule::delete(change.sql(), app_id, schedule.number).await?;
    change.commit().await
}

async fn trigger(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, number)): Reference,
) -> Result<Json<ScheduledRun>> {
    let mut change = api.change().await?;
    let (app_id, schedule) = lock(&mut change, &app, &number).await?;
    let run = cron::create_run(&mut change, app_id, &schedule, Utc::now()).await?;
    change.commit().await?;

    api.wakeups.schedules.wake();
    Ok(Json(run))
}

async fn list_runs(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<ScheduledRun>>> {
    let mut sql = api.sql().await?;
    Ok(Json(store::schedule::runs(&mut sql, app.uuid()?).await?))
}

async fn read_run(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Reference,
) -> Result<Json<ScheduledRun>> {
    let mut sql = api.sql().await?;
    let found = store::schedule::find_run(&mut sql, app.uuid()?, &id).await?;
    Ok(Json(found.ok_or_else(|| ApiError::object_not_found(format!("the app has no scheduled run {id}")))?))
}
