//! Restarts the apps of a database, and finds the jobs that still have an earlier password.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_core::app_data::AppData;
use flynn_core::auth::Caller;
use flynn_core::{ApiState, deployments, hosts, operations, releases};
use flynn_operations::Attempt;
use flynn_store::{self as store, DeploymentUuid, Error, HasUuid as _, Result};
use flynn_types::controller::DeploymentStatus;
use flynn_types::error::ApiError;
use flynn_types::host::{Job, metadata};
use tokio::time::Instant;

use super::notes::Notes;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// Outlasts most scheduled runs and migrations. A job that the leaving person has started must not hold a rotation up for ever.
const JOB_END_TIMEOUT: Duration = Duration::from_secs(300);
const JOB_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One round of deployments.
pub(super) struct Round<'a> {
    pub(super) api: &'a ApiState,
    pub(super) attempt: &'a Attempt,
    /// Distinguishes this round's deployments from those of the others.
    pub(super) name: &'a str,
    /// The text for the history of each app.
    pub(super) description: String,
}

impl Round<'_> {
    /// Deploys one app after the other. An app that fails does not keep the others on the earlier password.
    pub(super) async fn restart(&self, notes: &mut Notes, app_ids: &[String]) -> Result<()> {
        let mut result = Ok(());
        for app_id in app_ids {
            if let Some(id) = self.begin(notes, app_id).await? {
                result = result.and(self.wait_until_deployed(id).await?);
            }
        }
        result
    }

    /// Returns those of the apps whose deployment in this round has begun.
    pub(super) fn started_apps(&self, notes: &Notes, app_ids: &[String]) -> Vec<String> {
        let has_begun = |app_id: &&String| notes.deployments.contains_key(&self.key(app_id));
        app_ids.iter().filter(has_begun).cloned().collect()
    }

    /// Returns those of the apps whose deployment in this round has succeeded.
    pub(super) async fn deployed_apps(&self, notes: &Notes, app_ids: &[String]) -> Result<Vec<String>> {
        let mut sql = self.api.sql().await?;
        let mut deployed = Vec::new();
        for app_id in app_ids {
            let Some(id) = notes.deployments.get(&self.key(app_id)) else { continue };
            let deployment = store::deployment::get(&mut sql, DeploymentUuid::parse(id)?).await?;
            if deployment.status == Some(DeploymentStatus::Complete) {
                deployed.push(app_id.clone());
            }
        }
        Ok(deployed)
    }

    /// Returns the key under which the notes have an app's deployment of this round.
    fn key(&self, app_id: &str) -> String {
        format!("{} {app_id}", self.name)
    }

    /// Returns `None` for an app that has no release, or that was deleted meanwhile.
    async fn begin(&self, notes: &mut Notes, app_id: &str) -> Result<Option<DeploymentUuid>> {
        let key = self.key(app_id);
        if let Some(id) = notes.deployments.get(&key) {
            return Ok(Some(DeploymentUuid::parse(id)?));
        }

        loop {
            let mut change = self.api.change().await?;
            let app = match store::app::lock(change.sql(), app_id).await {
                Err(Error::NotFound) => return Ok(None),
                app => app?,
            };

            // Another deployment or operation has timeouts of its own.
            let is_held = operations::check_not_held(change.sql(), app_id).await.is_err();
            if is_held || store::deployment::has_unfinished(change.sql(), app.uuid()?).await? {
                drop(change);
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }

            // The copy is made under the app's lock, so it cannot undo a push. It leaves pending changes pending.
            let Some(current) = store::release::current_of(change.sql(), &app).await? else { return Ok(None) };
            let copy = AppData::of(change.sql(), &app).await?.with_present_passwords(current);
            let release = releases::store_copy(&mut change, &app, &copy, &self.description).await?;
            let deployment = deployments::begin(&mut change, &Caller::cluster_key(), &app, release).await?;

            notes.deployments.insert(key, deployment.id.clone());
            self.attempt.save(change.sql(), notes).await?;
            change.commit().await?;
            return Ok(Some(DeploymentUuid::parse(&deployment.id)?));
        }
    }

    /// The inner result says whether the app runs the new release.
    async fn wait_until_deployed(&self, id: DeploymentUuid) -> Result<Result<()>> {
        loop {
            let mut sql = self.api.sql().await?;
            let deployment = store::deployment::get(&mut sql, id).await?;
            if deployment.finished_at.is_some() {
                let name = store::access::get(&mut sql, store::AppUuid::parse(&deployment.app_id)?).await?.app.name;
                if deployment.status == Some(DeploymentStatus::Complete) {
                    return Ok(Ok(()));
                }
                let text = format!("{name} has not restarted, and `flynn -a {name} deployment` says why");
                return Ok(Err(ApiError::conflict(text).into()));
            }

            drop(sql);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the running jobs of these apps that have one of the passwords. A host that does not respond has none.
pub(super) async fn jobs_with(api: &ApiState, app_ids: &[String], passwords: &[String]) -> Result<Vec<Job>> {
    let hosts = hosts::all_if_any(api).await?;
    let lists = hosts.iter().map(|host| tokio::time::timeout(LIST_TIMEOUT, host.client.jobs(true)));

    let mut jobs = Vec::new();
    for (_, active) in futures_util::future::join_all(lists).await.into_iter().flatten().flatten().flatten() {
        let is_of_app = app_ids.iter().any(|id| id == active.job.meta(metadata::APP));
        let mut values = active.job.config.env.values();
        if is_of_app && values.any(|value| passwords.iter().any(|it| !it.is_empty() && value.contains(it))) {
            jobs.push(active.job);
        }
    }
    Ok(jobs)
}

/// Stops the one-off jobs and scheduled runs that have one of the passwords, and returns their ids.
pub(super) async fn stop_jobs_with(api: &ApiState, app_ids: &[String], passwords: &[String]) -> Result<Vec<String>> {
    let hosts = hosts::all_if_any(api).await?;
    let mut stopped = Vec::new();
    for job in jobs_with(api, app_ids, passwords).await? {
        // The scheduler is already stopping the other jobs of the earlier release.
        let is_one_off = job.meta(metadata::FORMATION).is_empty();
        let Some(host) = hosts.iter().find(|host| is_one_off && job.id.starts_with(&format!("{}-", host.id))) else {
            continue;
        };
        match host.client.stop_job(&job.id).await {
            Err(err) if err.is_retryable() => {
                return Err(ApiError::unavailable(format!("cannot stop {}: {err}", job.id)).into());
            }
            // Any other refusal means that the job has ended meanwhile.
            _ => stopped.push(job.id),
        }
    }
    Ok(stopped)
}

/// Returns the ids of the apps that these jobs belong to.
pub(super) fn apps_of(jobs: &[Job]) -> Vec<String> {
    let ids: BTreeSet<_> = jobs.iter().map(|job| job.meta(metadata::APP).to_owned()).collect();
    ids.into_iter().collect()
}

/// Waits for one-off jobs and scheduled runs to end. After the timeout, returns a sentence that names those still running.
pub(super) async fn wait_until_unused(
    api: &ApiState,
    app_ids: &[String],
    passwords: &[String],
) -> Result<Option<String>> {
    let deadline = Instant::now() + JOB_END_TIMEOUT;
    loop {
        let ids: Vec<_> = jobs_with(api, app_ids, passwords).await?.into_iter().map(|job| job.id).collect();
        if ids.is_empty() {
            return Ok(None);
        }
        if Instant::now() > deadline {
            let ids = ids.join(", ");
            return Ok(Some(format!(
                "These jobs still ran with an earlier password, and have lost the database: {ids}."
            )));
        }
        tokio::time::sleep(JOB_POLL_INTERVAL).await;
    }
}
