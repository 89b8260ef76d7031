//! Scheduled jobs and their runs.

use axum::Json;
use axum::extract::{Path, State};
use chrono::Utc;
use flynn_types::controller::{Schedule, ScheduledRun};
use flynn_types::error::ApiError;

use crate::api::endpoints::Endpoints;
use crate::cron::{self, Times};
use crate::database::Change;
use crate::error::{Result, invalid};
use crate::input::Input;
use crate::state::ApiState;
use crate::store::{self, AppUuid, HasUuid as _};

const MAX_SCHEDULES_PER_APP: usize = 100;

type Reference = Path<(String, String)>;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/schedules", "Schedules of an app", list)
        .post("/apps/{app}/schedules", "Add a schedule", create)
        .request::<Schedule>()
        .delete("/apps/{app}/schedules/{number}", "Remove a schedule with its history", delete)
        .post("/apps/{app}/schedules/{number}/runs", "Start a run now", trigger)
        .get("/apps/{app}/scheduled-runs", "Runs of an app's schedules, newest first", list_runs)
        .get("/apps/{app}/scheduled-runs/{id}", "A run with its output", read_run)
}

async fn list(State(api): State<ApiState>, Path(app): Path<String>) -> Result<Json<Vec<Schedule>>> {
    let mut sql = api.sql().await?;
    let app = store::app::get(&mut sql, &app).await?;
    Ok(Json(store::schedule::of_app(&mut sql, app.uuid()?).await?))
}

async fn create(
    State(api): State<ApiState>,
    Path(app): Path<String>,
    Input(new): Input<Schedule>,
) -> Result<Json<Schedule>> {
    if new.args.first().is_none_or(String::is_empty) {
        return Err(invalid("args", "must name a command"));
    }
    let next = Times::of(&new)?.next_after(Utc::now());
    let next = next.ok_or_else(|| invalid("", format!("the time {:?} never comes", new.expression)))?;

    let mut change = api.change().await?;
    let app_id = store::app::lock(change.sql(), &app).await?.uuid()?;
    let existing = store::schedule::of_app(change.sql(), app_id).await?;
    if existing.len() >= MAX_SCHEDULES_PER_APP {
        return Err(invalid("", format!("an app may have {MAX_SCHEDULES_PER_APP} schedules")));
    }
    let created =
        Schedule { number: existing.last().map_or(1, |last| last.number + 1), next_at: Some(next.into()), ..new };
    store::schedule::insert(change.sql(), app_id, &created).await?;
    change.commit().await?;

    api.schedules_changed.notify_one();
    Ok(Json(created))
}

async fn lock(change: &mut Change, app: &str, number: &str) -> Result<(AppUuid, Schedule)> {
    let app_id = store::app::get(change.sql(), app).await?.uuid()?;
    let found = store::schedule::lock(change.sql(), app_id, number).await?;
    Ok((app_id, found.ok_or_else(|| ApiError::object_not_found(format!("the app has no schedule {number}")))?))
}

async fn delete(State(api): State<ApiState>, Path((app, number)): Reference) -> Result<()> {
    let mut change = api.change().await?;
    let (app_id, schedule) = lock(&mut change, &app, &number).await?;
    store::schedule::delete(change.sql(), app_id, schedule.number).await?;
    change.commit().await
}

async fn trigger(State(api): State<ApiState>, Path((app, number)): Reference) -> Result<Json<ScheduledRun>> {
    let mut change = api.change().await?;
    let (app_id, schedule) = lock(&mut change, &app, &number).await?;
    let run = cron::create_run(&mut change, app_id, &schedule, Utc::now()).await?;
    change.commit().await?;

    api.schedules_changed.notify_one();
    Ok(Json(run))
}

async fn list_runs(State(api): State<ApiState>, Path(app): Path<String>) -> Result<Json<Vec<ScheduledRun>>> {
    let mut sql = api.sql().await?;
    let app = store::app::get(&mut sql, &app).await?;
    Ok(Json(store::schedule::runs(&mut sql, app.uuid()?).await?))
}

async fn read_run(State(api): State<ApiState>, Path((app, id)): Reference) -> Result<Json<ScheduledRun>> {
    let mut sql = api.sql().await?;
    let app = store::app::get(&mut sql, &app).await?;
    let found = store::schedule::find_run(&mut sql, app.uuid()?, &id).await?;
    Ok(Json(found.ok_or_else(|| ApiError::object_not_found(format!("the app has no scheduled run {id}")))?))
}
