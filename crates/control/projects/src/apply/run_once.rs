//! Runs the command of an app that runs once, or the release command of new code.

use std::time::Duration;

use flynn_core::jobs::{self, JobPlan};
use flynn_project_plan::RELEASE_TYPE;
use flynn_store::{self as store, ReleaseUuid, Result};
use flynn_types::controller::{NewJob, ProcessType};

use super::step::{Step, failure};

/// Unless the app has a `start_timeout`. A server that was taken for a task would otherwise hold its project for ever.
const RUN_TIMEOUT: Duration = Duration::from_secs(3600);

impl Step<'_> {
    /// The first app that starts also creates the shared volumes, so that the scheduler and a command do not both create them.
    pub(super) async fn run_once(&mut self, service: &str, release_id: &str) -> Result<()> {
        let spec = self.order.goal.description.apps[service].clone();
        let release = store::release::get(&mut *self.api.sql().await?, ReleaseUuid::parse(release_id)?).await?;
        let process = match self.notes.apps[service].built_by {
            _ if spec.run_once => release.processes.get(spec.main_type()),
            Some(_) => release.processes.get(RELEASE_TYPE),
            None => None,
        };
        let group = self.order.goal.group_of(service).filter(|group| group.members.len() > 1 || spec.run_once);
        let owner = group.map(|group| group.owner.clone());
        if process.is_none() && owner.is_none() {
            return Ok(());
        }

        let job = jobs::release_command(&release.id, process.unwrap_or(&ProcessType::default()));
        let mut plan = jobs::plan(self.api, &release.app_id, job).await?;
        match owner {
            Some(owner) => self.borrow_volumes(&mut plan, &owner).await?,
            None => plan.mount_release_volumes(self.api).await?,
        }
        if process.is_none() {
            return Ok(());
        }

        let timeout = spec
            .start_timeout
            .filter(|_| spec.run_once)
            .map_or(RUN_TIMEOUT, |seconds| Duration::from_secs(seconds.into()));
        self.run_job(service, plan, timeout).await
    }

    async fn borrow_volumes(&self, plan: &mut JobPlan, owner: &str) -> Result<()> {
        let app = self.app(owner).await?;
        let release_id =
            self.notes.apps.get(owner).and_then(|notes| notes.release_id.clone()).unwrap_or(app.release_id);
        let lender =
            jobs::plan(self.api, &app.id, NewJob { release_id, release_env: true, ..NewJob::default() }).await?;
        let first_job = format!("{}.1", self.order.goal.description.apps[owner].main_type());
        plan.borrow_volumes(self.api, lender, first_job).await
    }

    async fn run_job(&mut self, service: &str, mut plan: JobPlan, timeout: Duration) -> Result<()> {
        if self.notes.apps[service].job_id.is_none() {
            if self.caller.is_bound_by_teams() {
                plan.check_quota(self.api).await?;
            }
            self.notes_of(service).job_id = Some(plan.choose_id(self.api).await?);
            self.save().await?;
        }

        let id = self.notes.apps[service].job_id.as_deref().unwrap_or_default();
        match plan.run_once(self.api, id, timeout).await? {
            Some(problem) => Err(failure(format!("the command of {service} has failed: {problem}"))),
            None => Ok(()),
        }
    }
}
