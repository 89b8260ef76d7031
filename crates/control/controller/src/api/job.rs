//! Jobs.

mod log_lines;
mod lookup;
mod reattach;
mod run;
mod running;
mod terminal;
mod transfer;

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::hosts::host_error;
use flynn_core::{ApiState, hosts};
use flynn_endpoints::{Endpoints, Input, Page, QueryInput};
use flynn_store as store;
use flynn_store::{AppUuid, Error, HasUuid, JobUuid, NewEvent, ReleaseUuid, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{EventType, Job, JobState, NewJob};
use flynn_types::error::ApiError;
use uuid::Uuid;

/// Characters of a reason that count for deduplicating events: a database index cannot hold long strings.
const MAX_REASON_LEN: usize = 200;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/active-jobs", Permission::AnyCaller, "Active jobs, newest update first", active)
        .get("/apps/{app}/jobs", Permission::App(Action::Read), "Jobs of an app, newest first", list)
        .query::<JobFilter>()
        .query::<Page>()
        .post(
            "/apps/{app}/jobs",
            Permission::AppOrTool(Action::Run, &[transfer::BLOBSTORE]),
            "Run a one-off job; with Upgrade: flynn-attach/0 or /1 attached to it",
            run::run,
        )
        .response::<Job>()
        .request::<NewJob>()
        .get("/apps/{app}/jobs/{job}", Permission::App(Action::Read), "A job", read)
        .put("/apps/{app}/jobs/{job}", Permission::Platform, "Record the state of a job", record)
        .request::<Job>()
        .delete("/apps/{app}/jobs/{job}", Permission::App(Action::Operate), "Stop a job", kill)
        .post(
            "/apps/{app}/jobs/{job}/attach",
            Permission::App(Action::Run),
            "Reattach to a job that was run with Upgrade: flynn-attach/1",
            reattach::reattach,
        )
        .merge(running::endpoints())
        .merge(terminal::endpoints())
}

async fn active(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Job>>> {
    let sql = &mut *api.sql().await?;
    let jobs = store::job::active(sql).await?;
    Ok(Json(caller.filter(sql, jobs, |job| vec![&job.app_id]).await?))
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct JobFilter {
    /// Leaves out the jobs that have ended.
    #[serde(default)]
    active: bool,
}

async fn list(
    State(api): State<ApiState>,
    QueryInput(page): QueryInput<Page>,
    QueryInput(filter): QueryInput<JobFilter>,
    Authorized(app): Authorized,
) -> Result<Json<Vec<Job>>> {
    let mut jobs = store::job::of_app(&mut *api.sql().await?, app.uuid()?).await?;
    jobs.retain(|job| !(filter.active && job.state.is_some_and(JobState::is_terminal)));
    Ok(Json(page.of(jobs, |job| job.uuid.clone())?))
}

async fn read(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, job)): Path<(String, String)>,
) -> Result<Json<Job>> {
    Ok(Json(lookup::find(&api, &app, &job).await?))
}

/// Records a job's state for the scheduler. The ids come from the body; those in the path are ignored.
async fn record(State(api): State<ApiState>, Input(job): Input<Job>) -> Result<Json<Job>> {
    let uuid = |field: &'static str, text: &str| {
        text.parse::<Uuid>().map_err(|_| invalid(field, format!("must be a UUID, not {text:?}")))
    };
    let id = JobUuid(uuid("uuid", &job.uuid)?);
    let app_id = AppUuid(uuid("app", &job.app_id)?);
    let release_id = ReleaseUuid(uuid("release", &job.release_id)?);
    let volumes = job.volume_ids.iter().map(|id| uuid("volumes", id)).collect::<Result<Vec<_>>>()?;
    let mut change = api.change().await?;
    let state_before = store::job::find(change.sql(), id).await?.and_then(|job| job.state);
    let recorded = store::job::upsert(change.sql(), id, app_id, release_id, &job, &volumes).await;
    let recorded = recorded.map_err(|err| {
        let foreign = [
            ("job_cache_app_id_fkey", "app"),
            ("job_cache_release_id_fkey", "release"),
            ("job_volumes_volume_id_fkey", "volumes"),
        ];
        match foreign.into_iter().find(|(constraint, _)| err.is_constraint(constraint)) {
            Some((_, field)) => invalid(field, "names what does not exist"),
            None => err,
        }
    })?;
    let stored = store::job::find(change.sql(), id).await?.ok_or(Error::NotFound)?;
    let state = stored.state.unwrap_or_default().as_str();
    if !recorded {
        let requested = job.state.unwrap_or_default().as_str();
        return Err(ApiError::conflict(format!("job {id} is {state} and cannot be {requested} again")).into());
    }
    // One event for each state, and for each reason why the job is waiting.
    let is_waiting = matches!(stored.state, Some(JobState::Pending | JobState::Blocked));
    let reason = stored.host_error.iter().filter(|_| is_waiting).flat_map(|reason| reason.chars());
    let unique: String = format!("{id}|{state}|").chars().chain(reason.take(MAX_REASON_LEN)).collect();
    let event = NewEvent::new(EventType::Job, id, &stored).app(app_id).unique(unique);
    if let Some(line) = log_lines::of(change.sql(), &stored, state_before).await? {
        change.log(&stored.app_id, line);
    }
    // The scheduler reports only a job's latest state, but clients wait for the `up` of even the shortest one-off job.
    let has_run =
        stored.state.is_some_and(JobState::is_terminal) && stored.exit_status.is_some() && stored.host_error.is_none();
    if has_run && stored.kind.is_empty() && matches!(state_before, None | Some(JobState::Starting)) {
        let up = Job { state: Some(JobState::Up), exit_status: None, ..stored.clone() };
        change.emit(NewEvent::new(EventType::Job, id, &up).app(app_id).unique(format!("{id}|up|")));
    }
    change.emit(event);
    change.commit().await?;
    Ok(Json(stored))
}

/// Stops a job on its host and waits until it exits.
async fn kill(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
) -> Result<()> {
    let (host, id) = match lookup::find(&api, &app, &id).await {
        Ok(job) if job.host_id.is_empty() => {
            return Err(invalid("", "cannot kill a job which has not been placed on a host"));
        }
        Ok(job) => (hosts::find(&api, &job.host_id).await?, job.id),
        // The job may not be recorded yet: it has just started, or the scheduler is down.
        Err(Error::NotFound) if api.mode.is_cluster() => {
            (lookup::host_of(&api, &app, &id).await?.ok_or(Error::NotFound)?, id)
        }
        Err(err) => return Err(err),
    };
    host.client.stop_job(&id).await.map_err(host_error)
}
