//! `schedules` and `scheduled_runs`. The database's clock says what is due.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_types::controller::{RunState, Schedule, ScheduledRun};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::columns::{Columns as _, all};
use crate::error::Result;
use crate::id::AppUuid;

/// For each schedule.
pub const KEPT_RUNS: i64 = 100;

/// A run that has not ended.
pub struct ActiveRun {
    pub app_id: String,
    pub args: Vec<String>,
    pub run: ScheduledRun,
    /// How long ago its host has last answered.
    pub silence: TimeDelta,
}

fn schedule(row: &PgRow) -> sqlx::Result<Schedule> {
    Ok(Schedule {
        number: row.try_get("number")?,
        expression: row.try_get("expression")?,
        time_zone: row.try_get("time_zone")?,
        args: row.try_get("args")?,
        allow_overlap: row.try_get("allow_overlap")?,
        from_app_json: row.try_get("from_app_json")?,
        next_at: row.time("next_at")?,
    })
}

fn run(row: &PgRow) -> sqlx::Result<ScheduledRun> {
    let state: &str = row.try_get("state")?;
    Ok(ScheduledRun {
        id: row.try_get("run_id")?,
        schedule: row.try_get("number")?,
        due_at: row.time("due_at")?.unwrap_or_default(),
        state: RunState::ALL.into_iter().find(|variant| variant.as_str() == state).unwrap_or_default(),
        job_id: row.try_get("job_id")?,
        reason: row.try_get("reason")?,
        output: row.try_get("output")?,
    })
}

pub async fn of_app(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<Schedule>> {
    let rows = sqlx::query("SELECT * FROM schedules WHERE app_id = $1 ORDER BY number");
    Ok(all(&rows.bind(app_id).fetch_all(sql).await?, schedule)?)
}

pub async fn lock(sql: &mut PgConnection, app_id: AppUuid, number: &str) -> Result<Option<Schedule>> {
    let row = sqlx::query("SELECT * FROM schedules WHERE app_id = $1 AND number = $2 FOR UPDATE");
    let row = row.bind(app_id).bind(number.parse::<i32>().ok()).fetch_optional(sql).await?;
    Ok(row.as_ref().map(schedule).transpose()?)
}

pub async fn insert(sql: &mut PgConnection, app_id: AppUuid, new: &Schedule) -> Result<()> {
    let insert = sqlx::query(
        "INSERT INTO schedules (app_id, number, expression, time_zone, args, allow_overlap, from_app_json, next_at)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8)",
    );
    let insert = insert.bind(app_id).bind(new.number).bind(&new.expression).bind(&new.time_zone).bind(&new.args);
    insert
        .bind(new.allow_overlap)
        .bind(new.from_app_json)
        .bind(new.next_at.and_then(|time| time.0))
        .execute(sql)
        .await?;
    Ok(())
}

pub async fn delete(sql: &mut PgConnection, app_id: AppUuid, number: i32) -> Result<()> {
    sqlx::query("DELETE FROM schedules WHERE app_id = $1 AND number = $2")
        .bind(app_id)
        .bind(number)
        .execute(sql)
        .await?;
    Ok(())
}

/// Returns how long it is until a schedule or a run needs attention, or `None` if there is neither.
pub async fn time_until_due(sql: &mut PgConnection) -> Result<Option<Duration>> {
    let seconds = sqlx::query_scalar::<_, Option<f64>>(
        "SELECT date_part('epoch', least(
           (SELECT min(next_at) FROM schedules JOIN apps USING (app_id) WHERE deleted_at IS NULL),
           (SELECT min(checked_until) FROM scheduled_runs WHERE state IN ('starting', 'running'))) - now())",
    );
    Ok(seconds.fetch_one(sql).await?.map(|seconds| Duration::from_secs_f64(seconds.max(0.0))))
}

/// Locks a schedule whose time has come. Also returns its app and the present time.
pub async fn lock_due(sql: &mut PgConnection) -> Result<Option<(AppUuid, Schedule, DateTime<Utc>)>> {
    let row = sqlx::query(
        "SELECT s.*, now() FROM schedules s JOIN apps USING (app_id) WHERE next_at <= now() AND deleted_at IS NULL
         ORDER BY next_at LIMIT 1 FOR UPDATE OF s SKIP LOCKED",
    );
    let Some(row) = row.fetch_optional(sql).await? else { return Ok(None) };
    Ok(Some((row.try_get("app_id")?, schedule(&row)?, row.try_get("now")?)))
}

pub async fn set_next(sql: &mut PgConnection, app_id: AppUuid, number: i32, at: Option<DateTime<Utc>>) -> Result<()> {
    let update = sqlx::query("UPDATE schedules SET next_at = $3 WHERE app_id = $1 AND number = $2");
    update.bind(app_id).bind(number).bind(at).execute(sql).await?;
    Ok(())
}

/// Adds a run, and forgets the oldest ones of its schedule.
pub async fn insert_run(
    sql: &mut PgConnection,
    app_id: AppUuid,
    number: i32,
    due: DateTime<Utc>,
    state: RunState,
    reason: &str,
) -> Result<ScheduledRun> {
    let insert = sqlx::query(
        "WITH forgotten AS (DELETE FROM scheduled_runs WHERE state NOT IN ('starting', 'running') AND run_id IN
           (SELECT run_id FROM scheduled_runs WHERE app_id = $1 AND number = $2 ORDER BY due_at DESC OFFSET $6 - 1))
         INSERT INTO scheduled_runs (app_id, number, due_at, state, reason) VALUES ($1, $2, $3, $4, $5) RETURNING *",
    );
    let insert = insert.bind(app_id).bind(number).bind(due).bind(state.as_str()).bind(reason).bind(KEPT_RUNS);
    Ok(run(&insert.fetch_one(sql).await?)?)
}

pub async fn has_active_run(sql: &mut PgConnection, app_id: AppUuid, number: i32) -> Result<bool> {
    let query = "SELECT EXISTS (SELECT FROM scheduled_runs WHERE app_id = $1 AND number = $2 AND state IN ('starting', 'running'))";
    Ok(sqlx::query_scalar(query).bind(app_id).bind(number).fetch_one(sql).await?)
}

/// Returns the runs that are due for a look at their jobs. Those that have run for long are looked at less often.
pub async fn claim_active_runs(sql: &mut PgConnection) -> Result<Vec<ActiveRun>> {
    let rows = sqlx::query(
        "UPDATE scheduled_runs r SET checked_until = now() + least(interval '0.9 s' + (now() - due_at) / 60, interval '10 s')
         FROM schedules s WHERE (s.app_id, s.number) = (r.app_id, r.number) AND run_id IN (SELECT run_id FROM scheduled_runs
           WHERE state IN ('starting', 'running') AND checked_until <= now() FOR UPDATE SKIP LOCKED)
         RETURNING r.*, s.args, now()",
    );
    let active = |row: &PgRow| {
        let silence = row.try_get::<DateTime<Utc>, _>("now")? - row.try_get::<DateTime<Utc>, _>("seen_at")?;
        Ok(ActiveRun { app_id: row.id("app_id")?, args: row.try_get("args")?, run: run(row)?, silence })
    };
    Ok(all(&rows.fetch_all(sql).await?, active)?)
}

/// Replaces a run if it still has the state and the job of `before`.
pub async fn update_run(sql: &mut PgConnection, before: &ScheduledRun, after: &ScheduledRun) -> Result<bool> {
    let update = sqlx::query(
        "UPDATE scheduled_runs SET state = $4, job_id = $5, reason = $6, output = $7, seen_at = now()
         WHERE run_id = $1 AND state = $2 AND job_id = $3",
    );
    let update = update.bind(before.id).bind(before.state.as_str()).bind(&before.job_id);
    let update = update.bind(after.state.as_str()).bind(&after.job_id).bind(&after.reason).bind(&after.output);
    Ok(update.execute(sql).await?.rows_affected() > 0)
}

/// Returns an app's runs without their output, newest first.
pub async fn runs(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<ScheduledRun>> {
    let rows = sqlx::query(
        "SELECT run_id, number, due_at, state, job_id, reason, '' AS output FROM scheduled_runs WHERE app_id = $1
         ORDER BY due_at DESC, number",
    );
    Ok(all(&rows.bind(app_id).fetch_all(sql).await?, run)?)
}

pub async fn find_run(sql: &mut PgConnection, app_id: AppUuid, id: &str) -> Result<Option<ScheduledRun>> {
    let row = sqlx::query("SELECT * FROM scheduled_runs WHERE app_id = $1 AND run_id = $2");
    let row = row.bind(app_id).bind(id.parse::<i64>().ok()).fetch_optional(sql).await?;
    Ok(row.as_ref().map(run).transpose()?)
}
