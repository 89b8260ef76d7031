//! Volumes of apps. A volume stays on its host; a drain replaces it by a copy with another id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use flynn_types::controller::{Volume as Record, VolumeState, volume_meta};
use flynn_types::host::VolumeInfo;
use flynn_types::id::{AppId, HostId, JobUuid, ReleaseId};
use flynn_types::time::GoTime;

use super::job::SaveState;
use crate::time::Time;

/// A volume that the scheduler may give to jobs.
#[derive(Clone)]
pub struct Volume {
    pub id: String,
    pub host: HostId,
    pub app: Arc<AppId>,
    pub release: Arc<ReleaseId>,
    pub kind: Arc<str>,
    pub path: String,
    pub delete_on_stop: bool,
    pub state: VolumeState,
    /// The job number to which it belongs; see `plan::numbers`.
    pub number: Option<u32>,
    /// The job that uses it.
    pub holder: Option<JobUuid>,
    pub decommissioned_at: Option<GoTime>,
    pub created_at: Option<GoTime>,
    /// When the scheduler last learned that it exists. An earlier listing of its host may lack it.
    pub(crate) last_seen: Time,
    pub(crate) save: SaveState,
}

/// All volumes, indexed by id, by host, and by app, type and path.
#[derive(Clone, Default)]
pub(crate) struct Volumes {
    by_id: BTreeMap<String, Volume>,
    by_host: BTreeMap<HostId, BTreeSet<String>>,
    by_use: BTreeMap<(Arc<AppId>, Arc<str>, String), BTreeSet<String>>,
    /// The holders that hosts reported for volumes that are not known yet.
    holders: BTreeMap<String, JobUuid>,
}

impl Volumes {
    pub(crate) fn find(&self, id: &str) -> Option<&Volume> {
        self.by_id.get(id)
    }

    pub(crate) fn find_mut(&mut self, id: &str) -> Option<&mut Volume> {
        self.by_id.get_mut(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Volume> {
        self.by_id.values()
    }

    pub(crate) fn on_host(&self, host: &HostId) -> impl Iterator<Item = &Volume> {
        self.by_host.get(host).into_iter().flatten().filter_map(|id| self.by_id.get(id))
    }

    /// Returns the volumes created for an app, type and path, ordered by id.
    pub(crate) fn created_for<'a>(
        &'a self,
        app: &Arc<AppId>,
        kind: &Arc<str>,
        path: &str,
    ) -> impl Iterator<Item = &'a Volume> + use<'a> {
        let ids = self.by_use.get(&(app.clone(), kind.clone(), path.to_owned()));
        ids.into_iter().flatten().filter_map(|id| self.by_id.get(id))
    }

    pub(crate) fn insert(&mut self, mut volume: Volume) {
        volume.holder = volume.holder.or_else(|| self.holders.remove(&volume.id));
        let used_for = (volume.app.clone(), volume.kind.clone(), volume.path.clone());
        self.by_use.entry(used_for).or_default().insert(volume.id.clone());
        self.by_host.entry(volume.host.clone()).or_default().insert(volume.id.clone());
        self.by_id.insert(volume.id.clone(), volume);
    }

    pub(crate) fn remove(&mut self, id: &str) -> Option<Volume> {
        let volume = self.by_id.remove(id)?;
        if let Some(ids) = self.by_host.get_mut(&volume.host) {
            ids.remove(id);
        }

        let used_for = (volume.app.clone(), volume.kind.clone(), volume.path.clone());
        if let Some(ids) = self.by_use.get_mut(&used_for) {
            ids.remove(id);
            if ids.is_empty() {
                self.by_use.remove(&used_for);
            }
        }
        Some(volume)
    }

    /// Records that a job holds the volume. Returns whether its record changed.
    pub(crate) fn hold(&mut self, id: &str, job: JobUuid) -> bool {
        match self.by_id.get_mut(id) {
            Some(volume) => volume.holder.replace(job) != Some(job),
            None => {
                self.holders.insert(id.to_owned(), job);
                false
            }
        }
    }

    /// Releases the volume if this job holds it. Returns whether its record changed.
    pub(crate) fn release(&mut self, id: &str, job: JobUuid) -> bool {
        if self.holders.get(id) == Some(&job) {
            self.holders.remove(id);
        }
        let Some(volume) = self.by_id.get_mut(id) else { return false };
        let released = volume.holder == Some(job) && !volume.delete_on_stop;
        if released {
            volume.holder = None;
        }
        released
    }
}

impl Volume {
    /// Converts a host's volume. Returns `None` if it belongs to no app.
    pub(crate) fn from_host(host: &HostId, info: &VolumeInfo, now: Time) -> Option<Self> {
        let meta = |key: &str| info.meta.get(key).map_or("", String::as_str);
        (!meta(volume_meta::APP).is_empty()).then(|| Self {
            id: info.id.clone(),
            host: host.clone(),
            app: AppId::new(meta(volume_meta::APP)).into(),
            release: ReleaseId::new(meta(volume_meta::RELEASE)).into(),
            kind: meta(volume_meta::TYPE).into(),
            path: meta(volume_meta::PATH).into(),
            delete_on_stop: meta(volume_meta::DELETE_ON_STOP) == "true",
            state: VolumeState::Created,
            number: meta(volume_meta::NUMBER).parse().ok(),
            holder: None,
            decommissioned_at: None,
            created_at: Some(info.created_at),
            last_seen: now,
            save: SaveState::default(),
        })
    }

    /// Converts the controller's record. Returns `None` if its host id is invalid.
    pub(crate) fn from_record(record: &Record, now: Time) -> Option<Self> {
        Some(Self {
            id: record.id.clone(),
            host: record.host_id.parse().ok()?,
            app: AppId::new(record.app_id.as_str()).into(),
            release: ReleaseId::new(record.release_id.as_str()).into(),
            kind: record.job_type.as_str().into(),
            path: record.path.clone(),
            delete_on_stop: record.delete_on_stop,
            state: record.state,
            number: record.number(),
            holder: record.job_id.as_ref().and_then(|id| id.parse().ok()),
            decommissioned_at: record.decommissioned_at,
            created_at: record.created_at,
            last_seen: now,
            save: SaveState::default(),
        })
    }

    /// Whether another job may get the volume once it is free.
    pub(crate) fn is_reusable(&self) -> bool {
        self.state != VolumeState::Destroyed && self.decommissioned_at.is_none() && !self.delete_on_stop
    }
}
