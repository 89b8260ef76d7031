//! Mounts the volumes of a job in the release command and in scheduled runs, if the app's settings ask for that.

use flynn_store as store;
use flynn_store::{HasUuid as _, ReleaseUuid, Result, invalid};
use flynn_types::controller::{SHARES_VOLUMES, app_meta};
use flynn_types::error::ApiError;
use flynn_types::host::metadata;

use super::{JobPlan, shared_volumes};
use crate::hosts::{self, Host};
use crate::state::ApiState;
use crate::volumes::{self, NewVolume};

impl JobPlan {
    /// Applies [`app_meta::RELEASE_VOLUME`] if the job is a release command.
    pub async fn mount_release_volumes(&mut self, api: &ApiState) -> Result<()> {
        let is_release_command = self.new.meta.get(metadata::TYPE).is_some_and(|kind| kind == "release");
        let Some(owner) = self.app.meta.get(app_meta::RELEASE_VOLUME).filter(|_| is_release_command).cloned() else {
            return Ok(());
        };

        // In the first push, the command runs before any job has started and got its volumes.
        self.create_missing_volumes(api, &owner).await?;
        self.mount_volumes_of(api, owner).await
    }

    /// Applies [`app_meta::CRON_VOLUME`].
    pub async fn mount_cron_volumes(&mut self, api: &ApiState) -> Result<()> {
        match self.app.meta.get(app_meta::CRON_VOLUME).cloned() {
            Some(owner) => self.mount_volumes_of(api, owner).await,
            None => Ok(()),
        }
    }

    /// Mounts the volumes that the job `owner` has in another plan's app and release, and creates the missing ones.
    /// The caller has checked that both apps are in one project.
    pub async fn borrow_volumes(&mut self, api: &ApiState, mut lender: Self, owner: String) -> Result<()> {
        lender.create_missing_volumes(api, &owner).await?;
        lender.mount_volumes_of(api, owner.clone()).await?;
        self.shared_volumes = lender.shared_volumes;
        self.new.meta.insert(SHARES_VOLUMES.to_owned(), owner);
        Ok(())
    }

    async fn mount_volumes_of(&mut self, api: &ApiState, owner: String) -> Result<()> {
        let paths = self.paths_of(&owner)?;
        self.shared_volumes = shared_volumes(&mut *api.sql().await?, &self.app, &owner).await?;

        // The volume of a path that was removed stays with its job, but nothing mounts it.
        self.shared_volumes.retain(|volume| paths.contains(&volume.path));
        if let Some(path) = paths.iter().find(|path| self.shared_volumes.iter().all(|volume| volume.path != **path)) {
            let reason = format!("{owner} has no volume at {path} yet: it gets one when that job next starts");
            return Err(invalid("", reason));
        }

        self.new.meta.insert(SHARES_VOLUMES.to_owned(), owner);
        Ok(())
    }

    /// Returns the paths at which the job `owner` has volumes in the planned release. There is at least one.
    fn paths_of(&self, owner: &str) -> Result<Vec<String>> {
        let process = volumes::parse_owner(owner).and_then(|(job_type, _)| self.release.processes.get(job_type));
        let requests = process.filter(|process| !process.omni).into_iter().flat_map(|process| &process.volumes);
        let paths: Vec<_> = requests.filter(|it| !it.delete_on_stop).map(|it| it.path.clone()).collect();
        if paths.is_empty() {
            let advice = "add one with `flynn volume add`, or change the setting with `flynn meta`";
            return Err(invalid(
                "",
                format!("the app's settings ask for the volume of {owner}, which has none: {advice}"),
            ));
        }
        Ok(paths)
    }

    async fn create_missing_volumes(&self, api: &ApiState, owner: &str) -> Result<()> {
        let mut paths = self.paths_of(owner)?;
        let Some((job_type, number)) = volumes::parse_owner(owner) else { return Ok(()) };

        // The scheduler gives a volume without a number to the next job. An empty volume would take its place.
        let mut existing = volumes::managed(&mut *api.sql().await?, &self.app).await?;
        existing
            .retain(|it| it.job_type == job_type && (it.number().is_none() || it.owner().as_deref() == Some(owner)));
        paths.retain(|path| existing.iter().all(|volume| volume.path != *path));
        if paths.is_empty() {
            return Ok(());
        }

        let host = match existing.iter().max_by_key(|volume| volume.created_at) {
            Some(sibling) => hosts::find(api, &sibling.host_id).await?,
            None => self.host_for_type(api, job_type).await?,
        };
        for path in &paths {
            let new = NewVolume { app: &self.app, release_id: &self.release.id, job_type, path, number };
            volumes::record(api, &new.create_on(api, &host).await?).await?;
        }
        Ok(())
    }

    /// Returns a host that the jobs of this type may run on, because a volume ties its job to its host.
    async fn host_for_type(&self, api: &ApiState, job_type: &str) -> Result<Host> {
        let mut stored = None;
        if let Ok(current) = ReleaseUuid::parse(&self.app.release_id) {
            stored = store::formation::find(&mut *api.sql().await?, self.app.uuid()?, current).await?;
        }
        let tags = stored.and_then(|mut stored| stored.formation.tags.remove(job_type)).unwrap_or_default();

        let mut hosts = self.hosts(api).await?.into_iter().filter(|host| !host.is_draining);
        let host = hosts.find(|host| tags.iter().all(|(key, value)| host.tags.get(key) == Some(value)));
        host.ok_or_else(|| ApiError::unavailable(format!("no host can take a volume for {job_type} jobs")).into())
    }
}
