//! Stops an app for its switch, watches it start, and puts it back as it was.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_backup::uptime::Uptime;
use flynn_controller_client::{Client, ClientError};
use flynn_next_release::{BUILDER, RELEASE_PHASE};
use flynn_types::controller::{
    App, DEFAULT_DEPLOY_TIMEOUT, Formation, Job, JobState, ResourceAttachment, Volume, VolumeMount,
};
use tokio::time::Instant;

use crate::error::{Result, ResultExt as _, failure};
use crate::resources::assign;
use crate::routes::RouteSnapshot;
use crate::saved::SavedApp;

/// How long a replaced app's jobs may take to exit after their requests, before its database is switched anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A job may exit once because another app, or the rule that lets it reach its new server, is not there yet.
const MAX_EXITS_PER_JOB: usize = 3;
/// The process types of one-off and scheduled jobs, of release commands, and of builds.
const TYPES_WITHOUT_FORMATION: [&str; 3] = ["", RELEASE_PHASE, BUILDER];

/// The state of an app just before its switch.
pub(crate) struct Snapshot {
    app: App,
    formations: Vec<Formation>,
    attachments: Vec<ResourceAttachment>,
    volumes: Vec<Volume>,
    mounts: Vec<VolumeMount>,
    routes: RouteSnapshot,
    jobs: Vec<Job>,
    was_asleep: bool,
}

impl Snapshot {
    pub(crate) async fn take(client: &Client, app: &App) -> Result<Self> {
        let reading = || format!("read the state of app {}", app.name);
        let id = &app.id;
        let mut formations = Vec::new();
        for release in client.releases(id).await.with_context(reading)? {
            formations.extend(client.counts(id, &release.id).await.with_context(reading)?);
        }

        let app = client.app(id).await.with_context(reading)?;
        Ok(Self {
            app: app.ok_or_else(|| failure("the app was deleted during the restore"))?,
            formations,
            attachments: client.attachments(id).await.with_context(reading)?.unwrap_or_default(),
            volumes: client.app_volumes(id).await.with_context(reading)?,
            mounts: client.volume_mounts(id).await.with_context(reading)?,
            routes: RouteSnapshot::take(client, id).await.with_context(reading)?,
            jobs: client.jobs(id).await.with_context(reading)?,
            was_asleep: client.scaling(id).await.with_context(reading)?.is_some_and(|it| !it.asleep.is_empty()),
        })
    }

    pub(crate) fn app(&self) -> &App {
        &self.app
    }

    pub(crate) fn was_running(&self) -> bool {
        self.was_asleep || self.jobs.iter().any(|job| has_formation(job) && job.state == Some(JobState::Up))
    }

    /// Waits until the jobs of the saved formations have been up for as long as a deployment of the saved app demands.
    pub(crate) async fn wait_until_started(
        &self,
        client: &Client,
        SavedApp { app: saved, project, .. }: &SavedApp,
        formations: &[Formation],
    ) -> Result<()> {
        let name = &self.app.name;
        let desired: i64 = formations.iter().flat_map(|formation| formation.processes.values()).sum();
        let desired = usize::try_from(desired).unwrap_or_default();
        if desired == 0 {
            return Ok(());
        }

        let seconds = if saved.deploy_timeout > 0 { saved.deploy_timeout } else { DEFAULT_DEPLOY_TIMEOUT };
        let deadline = Instant::now() + Duration::from_secs(seconds.unsigned_abs().into()) + saved.min_uptime();
        let (mut uptime, started_at) = (Uptime::new(saved.min_uptime()), Instant::now());
        loop {
            let mut jobs = client.jobs(&self.app.id).await.with_context(|| format!("watch app {name} start"))?;
            jobs.retain(|job| has_formation(job) && self.jobs.iter().all(|old| old.uuid != job.uuid));

            if uptime.is_reached(&jobs, desired, started_at.elapsed()) {
                return Ok(());
            }

            // The apps of a project start together, so a job may exit until its database is healthy.
            let exits = jobs.iter().filter(|job| job.state == Some(JobState::Down)).count();
            if (project.is_none() && exits >= MAX_EXITS_PER_JOB * desired) || Instant::now() > deadline {
                let reason = jobs.iter().find_map(|job| job.host_error.clone());
                let reason = reason.unwrap_or_else(|| format!("see `flynn -a {name} log`"));
                return Err(failure(format!(
                    "{name} does not start as the backup has it ({reason}). To restore it all the same, first scale its jobs to 0"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Restores the stopped app's previous resources, release, volumes, mounts and routes. New volumes stay if jobs may have
    /// written to them.
    pub(crate) async fn put_back(&self, client: &Client, may_have_writes: bool) -> Result<(), ClientError> {
        let id = &self.app.id;
        for present in client.attachments(id).await?.unwrap_or_default() {
            if self.attachments.iter().all(|it| it.resource.id != present.resource.id) {
                client.detach_resource(id, &present.resource).await?;
            }
        }
        for attachment in &self.attachments {
            assign(client, id, attachment).await?;
        }
        if !self.app.release_id.is_empty() {
            client.set_app_release(id, &self.app.release_id).await?;
        }

        let present = client.app_volumes(id).await?;
        for volume in self.volumes.iter().filter(|it| it.owner().is_some()) {
            if present.iter().any(|it| it.id == volume.id && it.owner().is_none()) {
                client.attach_volume(id, &volume.id, volume.number().unwrap_or_default()).await?;
            }
        }
        for volume in present.iter().filter(|new| !may_have_writes && self.volumes.iter().all(|it| it.id != new.id)) {
            let _ = client.delete_volume(id, &volume.id).await; // `flynn volume` lists a volume that stays
        }

        for mount in client.volume_mounts(id).await? {
            if !self.mounts.iter().any(|it| it.job_type == mount.job_type && it.path == mount.path) {
                client.delete_volume_mount(id, &mount.job_type, &mount.path).await?;
            }
        }
        self.routes.put_back(client, &self.app).await
    }

    /// Starts the jobs that the app had, and ends its mark.
    pub(crate) async fn resume(&self, client: &Client) -> Result<(), ClientError> {
        for formation in &self.formations {
            client.put_formation(&Formation { created_at: None, updated_at: None, ..formation.clone() }).await?;
        }
        client.set_app_meta(&self.app.id, &self.app.meta).await.map(drop)
    }
}

fn has_formation(job: &Job) -> bool {
    !TYPES_WITHOUT_FORMATION.contains(&job.kind.as_str())
}

/// Stops all jobs of an app.
pub(crate) async fn stop(client: &Client, app: &App) -> Result<()> {
    let stopping = || format!("stop app {}", app.name);
    for deployment in client.deployments(&app.id).await.with_context(stopping)? {
        if deployment.finished_at.is_none() {
            // It may have just finished.
            let _ = client.cancel_deployment(&deployment.id).await;
        }
    }
    for release in client.releases(&app.id).await.with_context(stopping)? {
        client.delete_formation(&app.id, &release.id).await.with_context(stopping)?;
    }
    let deadline = Instant::now() + app.drain_timeout() + STOP_TIMEOUT;
    let runs = |state| matches!(state, Some(JobState::Starting | JobState::Up | JobState::Stopping));
    let mut killed = BTreeSet::new();
    loop {
        let mut running = client.jobs(&app.id).await.with_context(stopping)?;
        running.retain(|job| runs(job.state));
        // After the deadline, switching the database disconnects the remaining jobs.
        if running.is_empty() || Instant::now() > deadline {
            return Ok(());
        }

        // These jobs would go on writing to the database that is replaced, or their push would undo the restore.
        for job in running.iter().filter(|job| !has_formation(job) && killed.insert(job.id.clone())) {
            let _ = client.kill_job(&app.id, &job.id).await; // it may have just ended
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
