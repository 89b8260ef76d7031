//! Switches the apps to their new releases, and back.

use flynn_core::auth::Caller;
use flynn_core::limits::LimitCheck;
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::{deployments, formations, jobs, operations, releases};
use flynn_store::{self as store, Change, DeploymentUuid, Error, Result};
use flynn_types::controller::{Formation, Processes};
use flynn_types::scaling::ScalingSettings;
use flynn_types::team::TeamLimit;

use super::step::{POLL_INTERVAL, Step, failure};
use crate::live;

pub(super) fn total(counts: &Processes) -> i64 {
    counts.values().sum()
}

impl Step<'_> {
    pub(super) async fn start(&mut self, service: &str) -> Result<()> {
        for other in self.order.goal.description.apps[service].depends_on.clone() {
            self.wait_until_ready(&other).await?;
        }
        self.notes_of(service).has_started = true;
        self.save().await?;

        let notes = self.notes.apps[service].clone();
        if total(&notes.counts) == 0 {
            self.scale(&self.caller, service, &Processes::new()).await?;
        }
        if let (Some(release_id), None) = (&notes.release_id, &notes.deployment_id) {
            // The release of a command becomes current only after its success, so the next plan repeats a failed run.
            Box::pin(self.run_once(service, release_id)).await?;
            let (change, id) = self.deploy(&self.caller, service, &notes.before.release_id, release_id).await?;
            self.notes_of(service).deployment_id = Some(id);
            self.commit(change).await?;
        }

        // A deployment takes its counts from the old release, so an app with jobs is scaled after it.
        if total(&notes.before.counts) == 0 || notes.release_id.is_none() {
            self.scale(&self.caller, service, &notes.counts).await?;
        }
        Ok(())
    }

    pub(super) async fn wait_for_all(&mut self) -> Result<()> {
        for service in self.services() {
            self.wait_until_ready(&service).await?;
        }
        Ok(())
    }

    async fn wait_until_ready(&mut self, service: &str) -> Result<()> {
        let Some(notes) = self.notes.apps.get(service).filter(|notes| notes.has_started && !notes.is_ready).cloned()
        else {
            return Ok(());
        };
        if let Some(reason) = self.wait_for_deployment(notes.deployment_id.as_deref()).await? {
            return Err(failure(format!("{service} does not start: {reason}")));
        }

        // The worker has watched the jobs of its deployment. A change of routes alone must work for a crashing app too.
        self.scale(&self.caller, service, &notes.counts).await?;
        if notes.counts.iter().any(|(kind, count)| *count > notes.before.counts.get(kind).copied().unwrap_or_default())
        {
            self.wait_until_healthy(service).await?;
        }
        self.notes_of(service).is_ready = true;
        self.save().await
    }

    /// Begins the way back without waiting for it, because the app's old release may need that of another app.
    pub(super) async fn go_back(&mut self, service: &str) -> Result<()> {
        let notes = self.notes.apps[service].clone();
        if !notes.has_started || notes.rollback_id.is_some() {
            return Ok(());
        }
        if let Some(id) = &notes.job_id {
            jobs::stop_command(self.api, id).await;
        }

        if let Some(id) = &notes.deployment_id {
            match deployments::cancel(self.api, DeploymentUuid::parse(id)?).await {
                // It has finished, or is about to.
                Err(Error::Api(refusal)) if !refusal.retry => {}
                cancelled => drop(cancelled?),
            }
        }
        self.wait_for_deployment(notes.deployment_id.as_deref()).await?;

        // No quota keeps an app from returning to what it had.
        let platform = Caller::cluster_key();
        if total(&notes.before.counts) == 0 {
            self.scale(&platform, service, &Processes::new()).await?;
        }

        // A new volume would hide files from the old release.
        let mut change = self.api.change().await?;
        let app = self.app_locked(&mut change, service).await?;
        self.set_mounts(&mut change, &app, &notes.before.mounts).await?;
        self.commit(change).await?;

        if notes.release_id.as_ref() == Some(&app.release_id) && !notes.before.release_id.is_empty() {
            let (change, id) = self.deploy(&platform, service, &app.release_id, &notes.before.release_id).await?;
            self.notes_of(service).rollback_id = Some(id);
            self.commit(change).await?;
        }
        Ok(())
    }

    /// One app that cannot go back does not keep the others from it.
    pub(super) async fn wait_until_back(&self) -> Result<()> {
        let mut result = Ok(());
        for service in self.notes.apps.keys() {
            result = result.and(self.wait_until_app_is_back(service).await);
        }
        self.api.wakeups.projects.wake();
        result
    }

    async fn wait_until_app_is_back(&self, service: &str) -> Result<()> {
        let notes = &self.notes.apps[service];
        if let Some(reason) = self.wait_for_deployment(notes.rollback_id.as_deref()).await? {
            return Err(failure(format!("the previous release of {service} does not start: {reason}")));
        }

        let mut change = self.api.change().await?;
        let app = self.set(&mut change, service, &notes.before).await?;
        self.commit(change).await?;
        if notes.has_started && app.release_id == notes.before.release_id {
            self.scale(&Caller::cluster_key(), service, &notes.before.counts).await?;
        }
        Ok(())
    }

    /// Returns the transaction that begins a deployment, and that deployment's id.
    async fn deploy(&self, caller: &Caller, service: &str, from: &str, to: &str) -> Result<(Change, String)> {
        self.wait_for_other_deployments(service).await?;
        let mut change = self.api.change().await?;
        let app = self.app_locked(&mut change, service).await?;
        operations::check_not_held(change.sql(), &app.id).await?;
        if app.release_id != from {
            return Err(failure(format!("somebody has deployed {} during this apply: apply again", app.name)));
        }

        let release = releases::of_app(&mut change, &app, to).await?;
        let limits = LimitCheck::of_app(change.sql(), caller, &app, &[TeamLimit::Disk]).await?;
        let deployment = Box::pin(deployments::begin(&mut change, caller, &app, release)).await?;
        limits.finish(change.sql()).await?;
        Ok((change, deployment.id))
    }

    /// The timeouts of those deployments bound the wait.
    pub(super) async fn wait_for_other_deployments(&self, service: &str) -> Result<()> {
        let id = self.project.member(service)?.owned.id;
        while store::deployment::has_unfinished(&mut *self.api.sql().await?, id).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the reason if the deployment fails.
    async fn wait_for_deployment(&self, id: Option<&str>) -> Result<Option<String>> {
        let Some(id) = id.map(DeploymentUuid::parse).transpose()? else { return Ok(None) };
        deployments::wait_for_end(self.api, id).await
    }

    /// The process types that `counts` lacks get no jobs.
    async fn scale(&self, caller: &Caller, service: &str, counts: &Processes) -> Result<()> {
        let app = self.app(service).await?;
        let present = live::counts(&mut *self.api.sql().await?, &app).await?;
        let mut processes: Processes = present.keys().map(|kind| (kind.clone(), 0)).chain(counts.clone()).collect();
        processes.retain(|kind, count| *count != present.get(kind).copied().unwrap_or_default());

        // The autoscaler may have changed a count since the apply has noted it.
        let rules = ScalingSettings::of(&app.meta).autoscale;
        processes.retain(|kind, count| *count == 0 || !rules.contains_key(kind) || present.get(kind) <= Some(&0));
        if processes.is_empty() {
            return Ok(());
        }

        self.save().await?;
        let formation = Formation { processes, ..Formation::default() };
        Box::pin(formations::set(self.api, caller, PlatformGuard::ENFORCED, &app, &app.release_id, formation))
            .await
            .map(drop)
    }
}
