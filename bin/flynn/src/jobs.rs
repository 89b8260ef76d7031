//! Finds the jobs that a user means.

use std::time::Duration;

use flynn_controller_client::Client;
use flynn_types::controller::{Job, JobState};
use tokio::time::Instant;

use crate::failure::Failure;
use crate::status_line::Activity;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the running jobs with this name, id or process type, by their numbers. There is at least one.
pub(crate) async fn running(controller: &Client, app: &str, reference: &str) -> Result<Vec<Job>, Failure> {
    let mut jobs = controller.jobs(app).await?;
    jobs.retain(|job| matches!(job.state, Some(JobState::Up | JobState::Starting)));
    sort(&mut jobs, |job| job);

    let names: Vec<_> = jobs.iter().map(label).collect();
    jobs.retain(|job| [&job.id, &job.uuid, &job.kind, &label(job)].iter().any(|name| *name == reference));
    if jobs.is_empty() {
        let kind = reference.split('.').next().unwrap_or_default();
        if controller.scaling(app).await?.is_some_and(|scaling| scaling.asleep.contains(kind)) {
            return Err(Failure::new(format!("{kind} of {app} is asleep: a request or `flynn sleep off` wakes it")));
        }
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        return Err(Failure::new(format!("{app} has no running job {reference}: it has {names}")));
    }
    Ok(jobs)
}

/// Like [`running`], for commands that need only one job.
pub(crate) async fn first(controller: &Client, app: &str, reference: &str) -> Result<Job, Failure> {
    Ok(running(controller, app, reference).await?.swap_remove(0))
}

/// Sorts by process type and number.
pub(crate) fn sort<T>(items: &mut [T], job: fn(&T) -> &Job) {
    items.sort_by_cached_key(|item| {
        let name = label(job(item));
        (job(item).kind.clone(), name.len(), name)
    });
}

pub(crate) fn label(job: &Job) -> String {
    job.name().unwrap_or_else(|| job.id.clone())
}

/// Whether a job has ended according to `jobs`, a later list of its app's jobs.
pub(crate) fn has_stopped(old: &Job, jobs: &[Job]) -> bool {
    jobs.iter().all(|job| job.uuid != old.uuid || job.state.is_some_and(JobState::is_terminal))
}

/// Waits until `old` has stopped and its process type has a new job that is up. With `ask`, it has the scheduler do that.
pub(crate) async fn wait_until_replaced(
    controller: &Client,
    app: &str,
    old: &Job,
    before: &[Job],
    ask: bool,
) -> Result<(), Failure> {
    let _activity = Activity::begin(format!("Replacing {}", label(old)));
    let settings = controller.app(app).await?.unwrap_or_default();
    let seconds = settings.deploy_timeout.max(30);
    let deadline = Instant::now() + settings.drain_timeout() + Duration::from_secs(seconds.unsigned_abs().into());
    loop {
        // The scheduler goes on while the controller or its database is away.
        let jobs = match controller.jobs(app).await {
            Err(err) if err.is_retryable() && Instant::now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            jobs => jobs?,
        };
        let has_stopped = has_stopped(old, &jobs);
        let is_new = |job: &&Job| job.kind == old.kind && before.iter().all(|known| known.uuid != job.uuid);
        let new: Vec<_> = jobs.iter().filter(is_new).collect();
        if has_stopped && new.iter().any(|job| job.state == Some(JobState::Up)) {
            return Ok(());
        }

        let crashed = new.iter().find(|job| job.restarts.is_some() && job.state.is_some_and(JobState::is_terminal));
        if crashed.is_some() || Instant::now() >= deadline {
            let outcome = if has_stopped { "has stopped" } else { "keeps running" };
            let mut lines = vec![format!("{} {outcome}, and its replacement does not start", label(old))];
            if let Some(job) = crashed.or(new.first()) {
                lines.extend(job.host_error.clone());
                lines.extend(controller.last_output(app, &job.id).await);
            }
            return Err(Failure::new(lines.join("\n")));
        }
        if ask && !has_stopped {
            controller.restart_job(app, &old.uuid).await?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
