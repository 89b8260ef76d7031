//! Applies events and responses from the controller.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use flynn_controller_client::FormationList;
use flynn_types::controller::{ExpandedFormation, Job as Record, JobState, Sink};
use flynn_types::id::{HostId, JobUuid};

use crate::event::{FetchOutcome, WriteOutcome};
use crate::time::Time;
use crate::world::{Fetch, Formation, FormationIndex, FormationKey, PLACE_TIMEOUT, Phase, ReportState, Timer, World};

/// The delay after a failed request to the controller.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl World {
    pub(crate) fn insert_formation(&mut self, formation: Formation) -> FormationIndex {
        let key = formation.key.clone();
        let index = self.formations.insert(formation);
        self.apps.entry(key.app.clone()).or_default().insert(index);
        self.formation_keys.insert(key, index);
        index
    }

    pub(super) fn on_formation(&mut self, update: &ExpandedFormation, now: Time) {
        let (Some(app), Some(release)) = (&update.app, &update.release) else { return };
        let key = FormationKey::new(&app.id, &release.id);
        let index = match self.formation_keys.get(&key) {
            Some(index) => *index,
            None => self.insert_formation(Formation::new(key.clone())),
        };
        let formation = &mut self.formations[index];
        formation.last_seen = now;
        if !formation.apply_update(update) {
            return;
        }
        if formation.spec.as_ref().is_some_and(|spec| spec.scale.is_some()) {
            self.set_timer(now + PLACE_TIMEOUT, Timer::Formation(index));
        }
        self.dirty.fetches.remove(&index);
        self.formations[index].fetch = Fetch::No;
        self.update_watched_services(index);
        self.review_sleep(&key.app, now);
        self.mark_formation(index);
    }

    /// Updates which services are watched for this formation.
    fn update_watched_services(&mut self, index: FormationIndex) {
        let desired = self.formations[index].types.iter().filter(|kind| kind.count > 0);
        let names: BTreeSet<Arc<str>> = desired.filter_map(|kind| kind.service.clone()).collect();
        let before = std::mem::replace(&mut self.formations[index].watched_services, names.clone());
        for name in before.difference(&names) {
            let Some(formations) = self.services.get_mut(&**name) else { continue };
            formations.remove(&index);
            if formations.is_empty() {
                self.services.remove(&**name);
                self.routing.forget_service(name);
            }
        }
        for name in names {
            self.services.entry(name.to_string()).or_default().insert(index);
        }
    }

    /// Applies the list of active formations. A missing one may have been deleted, so it is fetched individually.
    pub(super) fn active_formations(&mut self, requested_at: Time, formations: FormationList, now: Time) {
        let mut present = HashSet::new();
        // A formation that cannot be decoded counts as missing, which by itself stops no job.
        for update in formations.decode().flatten() {
            self.on_formation(&update, now);
            if let (Some(app), Some(release)) = (&update.app, &update.release) {
                present.insert(FormationKey::new(&app.id, &release.id));
            }
        }
        let absent = |formation: &Formation| {
            (formation.is_scaled_up() || formation.spec.is_none())
                && formation.last_seen < requested_at
                && !present.contains(&formation.key)
        };
        let absent: Vec<_> = self.formations.iter().filter(|(_, it)| absent(it)).map(|(index, _)| index).collect();
        for index in absent {
            if self.formations[index].fetch == Fetch::No {
                self.formations[index].fetch = Fetch::Due;
                self.dirty.fetches.insert(index);
            }
        }
    }

    pub(super) fn on_fetched(&mut self, key: &FormationKey, outcome: FetchOutcome, now: Time) {
        let Some(index) = self.formation_keys.get(key).copied() else { return };
        if self.formations[index].fetch != Fetch::InFlight {
            return; // the stream delivered an update first
        }
        match outcome {
            FetchOutcome::Found(update) => self.on_formation(&update, now),
            FetchOutcome::NotFound => {
                let formation = &mut self.formations[index];
                (formation.fetch, formation.last_seen) = (Fetch::No, now);
                formation.deleted = true;
                formation.scale_to_zero();
                self.update_watched_services(index);
                self.review_sleep(&key.app, now);
                self.mark_formation(index);
            }
            FetchOutcome::Failed => {
                self.formations[index].fetch = Fetch::Due;
                self.set_timer(now + RETRY_DELAY, Timer::Fetch(index));
            }
        }
    }

    pub(super) fn on_scale_completed(&mut self, key: &FormationKey, request: &str, outcome: WriteOutcome, now: Time) {
        let Some(index) = self.formation_keys.get(key).copied() else { return };
        let Some(spec) = &mut self.formations[index].spec else { return };
        let Some(scale) = spec.scale.as_mut().filter(|scale| scale.id == request) else { return };
        match outcome {
            WriteOutcome::Done | WriteOutcome::Refused => {
                spec.scale = None;
                self.review_sleep(&key.app, now);
            }
            WriteOutcome::Failed => {
                scale.completion = ReportState::RetryAt(now + RETRY_DELAY);
                self.set_timer(now + RETRY_DELAY, Timer::Formation(index));
            }
        }
    }

    pub(super) fn on_scale_explained(&mut self, key: &FormationKey, request: &str, outcome: WriteOutcome, now: Time) {
        let Some(index) = self.formation_keys.get(key).copied() else { return };
        let pending = self.formations[index].spec.as_mut().and_then(|spec| spec.scale.as_mut());
        let Some(scale) = pending.filter(|scale| scale.id == request) else { return };
        scale.explanation = match outcome {
            WriteOutcome::Done | WriteOutcome::Refused => ReportState::Done,
            WriteOutcome::Failed => ReportState::RetryAt(now + RETRY_DELAY),
        };
        self.set_timer(now + RETRY_DELAY, Timer::Formation(index));
    }

    /// Compares the controller's active jobs with ours.
    pub(super) fn active_jobs(&mut self, requested_at: Time, records: Vec<Record>, now: Time) {
        if !self.can_schedule(now) {
            self.pending_comparison = Some((requested_at, records));
            return;
        }
        self.deferred_records.clear();
        let mut present = HashSet::new();
        for record in records {
            present.extend(record.uuid.parse::<JobUuid>());
            self.compare(record);
        }
        let absent = self.jobs.iter().filter(|(_, job)| {
            job.phase.is_live()
                && job.save.saved == job.save.version
                && job.created < requested_at
                && !present.contains(&job.uuid)
        });
        for index in absent.map(|(index, _)| index).collect::<Vec<_>>() {
            self.touch(index);
        }
    }

    fn compare(&mut self, record: Record) {
        let Ok(uuid) = record.uuid.parse::<JobUuid>() else { return };
        match self.uuids.get(&uuid).copied() {
            Some(index) => {
                let job = &self.jobs[index];
                // A blocked job is reported as pending.
                let same = record.state == Some(job.state())
                    || (job.state() == JobState::Blocked && record.state == Some(JobState::Pending));
                let settled = job.save.saved == job.save.version && !job.save.in_flight;
                if !same && settled && !matches!(job.phase, Phase::Stopping { .. }) {
                    self.touch(index);
                }
            }
            None if self.may_be_on_unlisted_host(&record) => self.deferred_records.push(record),
            None => self.orphan_found(&record, uuid),
        }
    }

    /// Compares the deferred records again after a host listing, which may prove them to be orphans.
    pub(super) fn compare_deferred(&mut self) {
        for record in std::mem::take(&mut self.deferred_records) {
            self.compare(record);
        }
    }

    /// Whether the job may run on a host that has not been listed in this term.
    fn may_be_on_unlisted_host(&self, record: &Record) -> bool {
        let id = record.host_id.parse::<HostId>().ok();
        let host = id.and_then(|id| self.host_ids.get(&id)).map(|index| &self.hosts[*index]);
        host.is_some_and(|host| host.listed.is_none() || self.leader_term() != host.fenced)
    }

    /// Forgets the orphan. If the write failed, the next comparison finds it again.
    pub(super) fn on_orphan_saved(&mut self, uuid: JobUuid) {
        self.orphans.remove(&uuid);
        self.dirty.orphans.remove(&uuid);
    }

    pub(super) fn on_saved(&mut self, uuid: JobUuid, version: u32, outcome: WriteOutcome, now: Time) {
        let saves = self.writes_records();
        let Some(index) = self.uuids.get(&uuid).copied() else { return };
        let job = &mut self.jobs[index];
        if !job.save.in_flight {
            return;
        }
        let retry_delay = job.save.record_outcome(version, outcome);
        let current = job.save.saved == job.save.version;
        let stopped = job.phase == Phase::Stopped;
        match retry_delay {
            Some(delay) => self.set_timer(now + delay, Timer::Save(index)),
            None if !current && saves => {
                self.dirty.unsaved.insert(index);
            }
            None => {}
        }
        self.mark_formation_of(index); // whose scale request may be complete
        if current && stopped {
            self.forget(index);
        }
    }

    pub(super) fn all_sinks(&mut self, sinks: Vec<Sink>) {
        self.sinks = Some(sinks.into_iter().map(|sink| (sink.id.clone(), sink)).collect());
        self.dirty.hosts.extend(self.hosts.indices());
    }

    pub(super) fn sink(&mut self, sink: Sink) {
        let Some(sinks) = &mut self.sinks else { return }; // the full list comes first
        if sink.config.is_some() {
            sinks.insert(sink.id.clone(), sink);
        } else {
            sinks.remove(&sink.id);
        }
        self.dirty.hosts.extend(self.hosts.indices());
    }
}
