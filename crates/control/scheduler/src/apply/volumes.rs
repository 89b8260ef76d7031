//! Applies volume events from hosts and from the controller.

use std::collections::HashSet;

use flynn_types::controller::{Volume as Record, VolumeState, volume_meta};
use flynn_types::host::{VolumeEvent, VolumeEventKind, VolumeInfo};
use flynn_types::id::{HostId, JobUuid};

use crate::event::WriteOutcome;
use crate::time::Time;
use crate::world::{JobIndex, Mount, Timer, Volume, World};

impl World {
    pub(super) fn host_volume(&mut self, host: &HostId, event: &VolumeEvent, now: Time) {
        match event.kind {
            VolumeEventKind::Create => self.volume_on_host(host, &event.volume, now),
            VolumeEventKind::Destroy => self.volume_destroyed(host, &event.volume.id),
        }
    }

    /// Marks the temporary and the decommissioned volumes that a host no longer lists as destroyed. Nobody follows the events
    /// of a host while it boots, which is when it deletes temporary volumes, and when a drain deletes its abandoned copies.
    /// Other volumes keep their state, because a disk that is missing now may come back.
    pub(super) fn notice_deleted_volumes(&mut self, host: &HostId, requested_at: Time, listed: &[VolumeInfo]) {
        let listed: HashSet<&str> = listed.iter().map(|info| info.id.as_str()).collect();
        let is_deleted = |volume: &&Volume| {
            let is_expected = volume.state == VolumeState::Created && volume.last_seen < requested_at;
            !volume.is_reusable() && is_expected && !listed.contains(volume.id.as_str())
        };

        let deleted = self.volumes.on_host(host).filter(is_deleted);
        let deleted: Vec<String> = deleted.map(|volume| volume.id.clone()).collect();
        for id in deleted {
            self.volume_destroyed(host, &id);
        }
    }

    fn volume_destroyed(&mut self, host: &HostId, id: &str) {
        let Some(volume) = self.volumes.find_mut(id).filter(|volume| volume.host == *host) else { return };
        volume.state = VolumeState::Destroyed;
        volume.holder = None;
        self.touch_volume(id);
        self.retry_waiting();
    }

    /// A host has the volume.
    pub(super) fn volume_on_host(&mut self, host: &HostId, info: &VolumeInfo, now: Time) {
        self.mark_borrowers(info.meta.get(volume_meta::PATH).map_or("", String::as_str));
        if let Some(existing) = self.volumes.find_mut(&info.id) {
            existing.created_at = Some(info.created_at);
            existing.last_seen = now;
            if existing.state == VolumeState::Pending {
                existing.state = VolumeState::Created;
                self.touch_volume(&info.id);
            }
            return;
        }
        let Some(volume) = Volume::from_host(host, info, now) else { return };
        self.volumes.insert(volume);
        self.touch_volume(&info.id);
        self.retry_waiting();
    }

    /// Applies the controller's record. It adds the job number, the decommission time, and the volumes of unreachable hosts.
    pub(super) fn volume_record(&mut self, record: &Record, now: Time) {
        self.mark_borrowers(&record.path);
        if let Some(existing) = self.volumes.find_mut(&record.id) {
            if record.number().is_some() && existing.number != record.number() {
                existing.number = record.number();
                self.dirty.formations.extend(self.apps.get(&existing.app).into_iter().flatten());
            }
            if existing.decommissioned_at.is_none() && record.decommissioned_at.is_some() {
                existing.decommissioned_at = record.decommissioned_at;
                self.retry_waiting();
            }
            return;
        }
        if let Some(mut volume) = Volume::from_record(record, now) {
            // The recorded holder may be stale, so keep it only if that job is known.
            volume.holder = volume.holder.filter(|job| self.uuids.contains_key(job));
            self.volumes.insert(volume);
        }
    }

    /// Marks the job's volumes as in use.
    pub(super) fn hold_volumes(&mut self, index: JobIndex) {
        let (uuid, last_seen) = (self.jobs[index].uuid, self.jobs[index].last_seen);
        let volumes = self.jobs[index].volumes.clone();
        for mount in volumes {
            let existing = self.volumes.find_mut(&mount.id);
            let created = existing.is_some_and(|volume| {
                let created = volume.state == VolumeState::Pending;
                if created {
                    volume.state = VolumeState::Created; // the host runs a job with it
                    volume.last_seen = last_seen;
                }
                created
            });
            if let Some(path) = self.volumes.find(&mount.id).filter(|_| created).map(|volume| volume.path.clone()) {
                self.mark_borrowers(&path);
            }
            if self.volumes.hold(&mount.id, uuid) || created {
                self.touch_volume(&mount.id);
            }
        }
    }

    pub(super) fn release_volumes(&mut self, index: JobIndex) {
        let uuid = self.jobs[index].uuid;
        let volumes = self.jobs[index].volumes.clone();
        let mut released = false;
        for mount in volumes {
            if self.volumes.release(&mount.id, uuid) {
                self.touch_volume(&mount.id);
                released = true;
            }
        }
        if released {
            self.retry_waiting();
        }
    }

    /// Releases the volumes of a failed start. Forgets the new ones: the host reports them if it did create them.
    pub(super) fn drop_new_volumes(&mut self, job: JobUuid, volumes: &[Mount]) {
        for mount in volumes {
            match self.volumes.find(&mount.id).map(|volume| volume.state) {
                Some(VolumeState::Pending) => {
                    self.volumes.remove(&mount.id);
                    self.dirty.unsaved_volumes.remove(&mount.id);
                }
                _ if self.volumes.release(&mount.id, job) => self.touch_volume(&mount.id),
                _ => {}
            }
        }
    }

    pub(super) fn on_volume_saved(&mut self, id: &str, version: u32, outcome: WriteOutcome, now: Time) {
        let saves = self.writes_records();
        let Some(volume) = self.volumes.find_mut(id) else { return };
        let retry_delay = volume.save.record_outcome(version, outcome);
        let current = volume.save.saved == volume.save.version;
        if saves && !current {
            match retry_delay {
                Some(delay) => self.set_timer(now + delay, Timer::SaveVolumes),
                None => {
                    self.dirty.unsaved_volumes.insert(id.to_owned());
                }
            }
        }
    }
}
