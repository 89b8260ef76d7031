//! The lines that an app's log gets when one of its jobs changes its state.

use flynn_store as store;
use flynn_store::{ReleaseUuid, Result};
use flynn_types::controller::{Job, JobState};
use flynn_types::resource::{ResourceType, format_value};
use sqlx::PgConnection;

pub(super) async fn of(sql: &mut PgConnection, job: &Job, before: Option<JobState>) -> Result<Option<String>> {
    // The user of a one-off job sees it start and end.
    let Some(state) = job.state.filter(|state| Some(*state) != before && !job.kind.is_empty()) else { return Ok(None) };
    let error = job.host_error.as_deref().unwrap_or_default();

    let event = match (state, job.exit_status) {
        (JobState::Up, _) => format!("is up on {}", job.host_id),
        (JobState::Blocked, _) => format!("is waiting: {error}"),
        _ if !state.is_terminal() || job.id.is_empty() => return Ok(None),
        _ if error.contains("out of memory") => out_of_memory(sql, job).await?,
        _ if !error.is_empty() => format!("failed: {error}"),
        (_, Some(status)) if before != Some(JobState::Stopping) => format!("exited with status {status}"),
        _ => "was stopped".to_owned(),
    };
    Ok(Some(format!("{} {event}", job.name().as_ref().unwrap_or(&job.kind))))
}

async fn out_of_memory(sql: &mut PgConnection, job: &Job) -> Result<String> {
    let release = store::release::get_including_deleted(sql, ReleaseUuid::parse(&job.release_id)?).await?;
    let limit =
        release.processes.get(&job.kind).and_then(|process| process.resources.0.get(&ResourceType::Memory)?.limit);
    let Some(limit) = limit else { return Ok("was killed: out of memory".to_owned()) };

    let (megabytes, more) = (limit >> 20, format_value(ResourceType::Memory, limit.saturating_mul(2)));
    Ok(format!(
        "was killed: out of memory (limit {megabytes} MB); `flynn limit set {} memory={more}` gives it more",
        job.kind
    ))
}
