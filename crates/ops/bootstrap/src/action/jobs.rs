//! Jobs that are started directly on hosts, before there is a scheduler.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flynn_types::controller::{App, JobTemplate, Processes, Provider, Release, volume_meta};
use flynn_types::host::{ActiveJob, JobStatus, VolumeBinding, VolumeInfo, VolumeType, metadata};
use flynn_types::id::JobId;
use flynn_types::image::Artifact;
use futures_util::future::try_join_all;
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use super::outcome::Outcome;
use super::resource;
use crate::cluster::{Host, POLL_INTERVAL};
use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};
use crate::records::{AppResource, AppState, PlannedJob};

/// Provider of volumes on every host.
const VOLUME_PROVIDER: &str = "default";
/// The service whose leader is the active scheduler.
const SCHEDULER_SERVICE: &str = "controller-scheduler";

/// Starts jobs of an app, and keeps them running until a scheduler does.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RunApp {
    #[serde(flatten)]
    spec: AppSpec,
    /// If set, the app and release come from this earlier step.
    app_step: String,
}

/// An app as the manifest describes it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AppSpec {
    pub(crate) app: App,
    pub(crate) release: Release,
    pub(crate) artifacts: Vec<Artifact>,
    pub(crate) processes: Processes,
    /// Each provider provisions one resource for the app.
    pub(crate) resources: Vec<Provider>,
}

impl AppSpec {
    /// Generates the missing ids. During a restore, the app inherits its id and settings from the backup.
    pub(crate) fn into_state(self, context: &Context<'_>) -> AppState {
        let Self { mut app, mut release, mut artifacts, processes, resources } = self;
        let id = |id: &mut String| {
            if id.is_empty() {
                *id = Uuid::new_v4().to_string();
            }
        };
        id(&mut app.id);
        id(&mut release.id);
        release.app_id.clone_from(&app.id);
        artifacts.iter_mut().for_each(|artifact| id(&mut artifact.id));
        release.artifact_ids = artifacts.iter().map(|artifact| artifact.id.clone()).collect();
        let processes = processes.into_iter().map(|(kind, count)| (kind, context.options.job_count(count))).collect();
        release.processes.values_mut().for_each(flynn_types::controller::ProcessType::normalize);
        let resources = resources.into_iter().map(AppResource::planned).collect();
        let mut app_state = AppState { app, release, artifacts, processes, resources, jobs: Vec::new() };
        if let Some(old) = context.old_app(&app_state.app.name) {
            old.apply_to(&mut app_state);
        }
        app_state
    }
}

impl RunApp {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let mut app_state = match context.planned()? {
            Some(app_state) => app_state,
            None => self.plan(context)?,
        };
        context.save_plan(&app_state)?;
        resource::provision(&mut app_state, context).await?;
        if context.is_done() && context.cluster.discoverd.leader(SCHEDULER_SERVICE).await.ok().flatten().is_some() {
            return Outcome::secret(&app_state); // the scheduler owns the jobs now
        }
        ensure_running(&mut app_state, context).await?;
        Outcome::secret(&app_state)
    }

    fn plan(self, context: &Context<'_>) -> Result<AppState> {
        let mut app_state = if self.app_step.is_empty() {
            self.spec.into_state(context)
        } else {
            let processes =
                self.spec.processes.into_iter().map(|(kind, count)| (kind, context.options.job_count(count))).collect();
            AppState { processes, resources: Vec::new(), ..context.output_of(&self.app_step)? }
        };
        app_state.jobs = place(&app_state, &context.cluster.hosts)?;
        Ok(app_state)
    }
}

/// Places omni process types on every host, and the others round-robin on shuffled hosts.
fn place(app_state: &AppState, hosts: &[Host]) -> Result<Vec<PlannedJob>> {
    let mut order: Vec<_> = hosts.iter().collect();
    order.shuffle(&mut rand::rng());
    let mut round_robin = order.iter().cycle();
    let mut planned = Vec::new();
    for (kind, count) in &app_state.processes {
        let process = app_state.release.processes.get(kind);
        let process =
            process.ok_or_else(|| failure(format!("app {} has no process type {kind:?}", app_state.app.name)))?;
        let count = usize::try_from(*count).unwrap_or_default();
        let targets: Vec<&Host> = if process.omni && count > 0 {
            hosts.iter().collect()
        } else {
            round_robin.by_ref().take(count).copied().collect()
        };
        let volume = |requested: &flynn_types::controller::VolumeReq| VolumeBinding {
            target: requested.path.clone(),
            volume: Uuid::new_v4().to_string(),
            writeable: true,
            delete_on_stop: requested.delete_on_stop,
        };
        planned.extend(targets.into_iter().map(|host| PlannedJob {
            kind: kind.clone(),
            host: host.id.clone(),
            uuid: Uuid::new_v4(),
            volumes: process.volumes.iter().map(volume).collect(),
        }));
    }
    Ok(planned)
}

/// Starts the missing jobs concurrently and waits until all run. A job that its host resurrected after a reboot counts.
async fn ensure_running(app_state: &mut AppState, context: &mut Context<'_>) -> Result<()> {
    let deadline = Instant::now() + context.options.job_timeout;
    let mut missing = Vec::new();
    for index in 0..app_state.jobs.len() {
        let host = context.cluster.host(&app_state.jobs[index].host)?;
        let (uuid, is_active) = locate_job(app_state, index, host).await?;
        app_state.jobs[index].uuid = uuid;
        if !is_active {
            missing.push(index);
        }
    }
    context.save_plan(&app_state)?;
    let started = app_state.jobs.iter().enumerate().map(|(index, planned)| {
        let app_state = &*app_state;
        let missing = &missing;
        let cluster = &context.cluster;
        async move {
            let host = cluster.host(&planned.host)?;
            if missing.contains(&index) {
                start(app_state, planned, host).await?;
            }
            let id = JobId::new(&host.id, planned.uuid).as_str().to_owned();
            wait_until_running(host, &id, &format!("{} of app {}", planned.kind, app_state.app.name), deadline).await?;
            Ok(format!("{} {id} is running", planned.kind))
        }
    });
    for running in try_join_all(started).await? {
        context.info(&running);
    }
    Ok(())
}

/// Returns the id under which the planned job runs or must be started, and whether it is active.
async fn locate_job(app_state: &AppState, index: usize, host: &Host) -> Result<(Uuid, bool)> {
    let active = host.client.jobs(true).await.with_context(|| format!("ask host {} for its jobs", host.id))?;
    if let Some(uuid) = find_active_job(app_state, index, &active) {
        return Ok((uuid, true));
    }
    let planned = app_state.jobs[index].uuid;
    let id = JobId::new(&host.id, planned);
    match host.client.job(id.as_str()).await {
        Ok(job) if !job.status.is_active() => Ok((Uuid::new_v4(), false)),
        Ok(_) => Ok((planned, true)),
        Err(err) if err.is_not_found() => Ok((planned, false)),
        Err(err) => Err(err).with_context(|| format!("ask host {} for job {}", host.id, id.as_str())),
    }
}

/// Finds the planned job, or an active replacement that no other planned job claims.
fn find_active_job(app_state: &AppState, index: usize, active: &BTreeMap<String, ActiveJob>) -> Option<Uuid> {
    let planned = &app_state.jobs[index];
    let others: BTreeSet<Uuid> =
        app_state.jobs.iter().map(|job| job.uuid).filter(|uuid| *uuid != planned.uuid).collect();
    let matches_plan = |job: &&ActiveJob| {
        let job = &job.job;
        let is = |key: &str, value: &str| job.meta(key) == value;
        is(metadata::APP, &app_state.app.id)
            && is(metadata::RELEASE, &app_state.release.id)
            && is(metadata::TYPE, &planned.kind)
    };
    let uuids = active.values().filter(matches_plan).filter_map(|job| job.id()?.uuid());
    let mut uuids: Vec<_> = uuids.filter(|uuid| !others.contains(uuid)).collect();
    // Prefer the planned job itself.
    uuids.sort_by_key(|uuid| *uuid != planned.uuid);
    uuids.first().copied()
}

async fn start(app_state: &AppState, planned: &PlannedJob, host: &Host) -> Result<()> {
    for volume in &planned.volumes {
        create_volume(app_state, planned, volume, host).await?;
    }
    let template = JobTemplate {
        app: &app_state.app,
        release: &app_state.release,
        artifacts: &app_state.artifacts,
        kind: &planned.kind,
    };
    let job = template.at(&host.id, planned.uuid, planned.volumes.clone());
    let job =
        job.ok_or_else(|| failure(format!("app {} has no process type {:?}", app_state.app.name, planned.kind)))?;
    match host.client.add_job(&job).await {
        // An earlier request succeeded, but its response was lost.
        Err(err) if err.status() == Some(409) && host.client.job(&job.id).await.is_ok() => Ok(()),
        started => {
            started.with_context(|| format!("start {} of app {} on host {}", planned.kind, app_state.app.name, host.id))
        }
    }
}

async fn create_volume(app_state: &AppState, planned: &PlannedJob, volume: &VolumeBinding, host: &Host) -> Result<()> {
    match host.client.volume(&volume.volume).await {
        Ok(_) => return Ok(()),
        Err(err) if err.is_not_found() => {}
        Err(err) => {
            return Err(err).with_context(|| format!("ask host {} for volume {}", host.id, volume.volume));
        }
    }
    let meta = [
        (volume_meta::APP, app_state.app.id.clone()),
        (volume_meta::RELEASE, app_state.release.id.clone()),
        (volume_meta::TYPE, planned.kind.clone()),
        (volume_meta::PATH, volume.target.clone()),
        (volume_meta::DELETE_ON_STOP, volume.delete_on_stop.to_string()),
    ];
    let info = VolumeInfo {
        id: volume.volume.clone(),
        kind: VolumeType::Data,
        meta: meta.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        ..VolumeInfo::default()
    };
    let created = host.client.create_volume(VOLUME_PROVIDER, Some(&info)).await;
    created.map(drop).with_context(|| format!("create a volume on host {}", host.id))
}

async fn wait_until_running(host: &Host, id: &str, description: &str, deadline: Instant) -> Result<()> {
    loop {
        let job = host.client.job(id).await.with_context(|| format!("ask host {} for job {id}", host.id))?;
        match job.status {
            JobStatus::Running => return Ok(()),
            JobStatus::Starting if Instant::now() + POLL_INTERVAL < deadline => {}
            status => {
                let reason = job.error.or(job.waiting_for).unwrap_or_default();
                let exit = job.exit_status.map(|code| format!(", exit status {code}")).unwrap_or_default();
                let status = status.as_str();
                return Err(failure(format!(
                    "{description} is {status}{exit}: {reason} (its output: flynn-host log {id})"
                )));
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
