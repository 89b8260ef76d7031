//! Watches the jobs that no deployment watches: the first ones of an app, and those that scaling adds.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_backup::uptime::Uptime;
use flynn_core::jobs::last_lines;
use flynn_project_plan::expected_counts;
use flynn_store::{self as store, HasUuid as _, Result};
use flynn_types::controller::{Job, JobState};
use tokio::time::Instant;

use super::rollout::total;
use super::step::{POLL_INTERVAL, Step, failure};
use crate::live;

/// The scheduler restarts a job five times at once, and then every ten seconds.
const MAX_RESTARTS: i32 = 7;

impl Step<'_> {
    pub(super) async fn wait_until_healthy(&self, service: &str) -> Result<()> {
        let app = self.app(service).await?;
        let timeout = Duration::from_secs(app.deploy_timeout.unsigned_abs().into());
        let (mut uptime, started_at) = (Uptime::new(app.min_uptime()), Instant::now());

        let mut forgiven = None;
        loop {
            // An app falls asleep only after its jobs have been up.
            let asleep = store::health::sleeping_types(&mut *self.api.sql().await?, &[app.uuid()?]).await?;
            let present = live::counts(&mut *self.api.sql().await?, &app).await?;
            let counts = expected_counts(&self.notes.apps[service].counts, &present, &app);
            let resting: i64 = asleep.values().flatten().filter_map(|kind| counts.get(kind)).sum();
            let resting = if started_at.elapsed() > app.min_uptime() + POLL_INTERVAL { resting } else { 0 };
            let count = usize::try_from(total(&counts) - resting).unwrap_or_default();

            let mut jobs = store::job::of_app(&mut *self.api.sql().await?, app.uuid()?).await?;
            jobs.retain(|job| {
                job.release_id == app.release_id && self.notes.apps[service].counts.get(&job.kind) > Some(&0)
            });
            jobs.sort_by_key(|job| job.created_at);
            let (ended, live): (Vec<_>, Vec<_>) =
                jobs.into_iter().partition(|job| job.state.is_some_and(JobState::is_terminal));

            // The app may have been up for long while the apply waited for other apps.
            let proven = Some((chrono::Utc::now() - app.min_uptime()).into());
            let settled = live.iter().filter(|job| job.state == Some(JobState::Up) && job.updated_at <= proven).count();
            if settled >= count || uptime.is_reached(&live, count, started_at.elapsed()) {
                return Ok(());
            }

            // A job may exit only because the database that it needs is still starting.
            let ids: BTreeSet<_> = ended.iter().map(|job| job.uuid.clone()).collect();
            let new_exits = ids.difference(forgiven.get_or_insert_with(|| ids.clone())).count();
            let keeps_exiting = new_exits > 0 && ended.last().is_some_and(|job| job.restarts >= Some(MAX_RESTARTS));
            if keeps_exiting && self.is_another_app_starting(service).await? {
                forgiven = None;
            } else if keeps_exiting {
                return Err(failure(format!("{service} keeps exiting: {}", self.describe(ended.last()).await)));
            }

            if started_at.elapsed() > timeout + app.min_uptime() {
                let starting = live.iter().find(|job| job.state == Some(JobState::Starting));
                let details = self.describe(starting.or(ended.last()).or(live.first())).await;
                return Err(failure(format!("{service} is not healthy after {} s: {details}", timeout.as_secs())));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn is_another_app_starting(&self, service: &str) -> Result<bool> {
        for (_, member) in self.project.members.iter().filter(|(name, _)| *name != service).collect::<Vec<_>>() {
            let jobs = store::job::of_app(&mut *self.api.sql().await?, member.owned.id).await?;
            if jobs.iter().any(|job| job.state == Some(JobState::Starting) && job.restarts < Some(1)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn describe(&self, job: Option<&Job>) -> String {
        let Some(job) = job.filter(|job| !job.id.is_empty()) else { return "no host takes its job".to_owned() };
        let cause = match (&job.host_error, job.exit_status) {
            (Some(error), _) => error.clone(),
            (None, Some(0)) => "exit status 0; if it is meant to end, mark it with run_once".to_owned(),
            (None, Some(status)) => format!("exit status {status}"),
            (None, None) => "its health check fails".to_owned(),
        };
        cause + &last_lines(self.api, &job.id).await
    }
}
