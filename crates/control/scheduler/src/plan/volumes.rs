//! Places jobs on the hosts that hold their volumes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use flynn_types::controller::VolumeReq;
use flynn_types::id::{HostId, JobUuid};
use flynn_types::roster::moving_tag;

use super::draft::{Candidate, Draft};
use crate::action::VolumeClaim;
use crate::reason::Reason;
use crate::world::{Formation, FormationKey, HostIndex, Phase, TypeState, Volume};

/// A volume that a job could have.
#[derive(Clone)]
struct VolumeCandidate<'a> {
    volume: &'a Volume,
    /// The job that must stop before the volume is free.
    held_by: Option<JobUuid>,
}

/// Returns a reason to wait if a job still holds one of the volumes.
fn in_use_reason(volumes: &[Option<VolumeCandidate<'_>>]) -> Option<Reason> {
    volumes
        .iter()
        .flatten()
        .find_map(|usable| Some(Reason::VolumeInUse { volume: usable.volume.id.clone(), job: usable.held_by? }))
}

impl<'a> Draft<'a> {
    /// Places a job of a type with volumes: on the host that has most of its data, or anywhere with new volumes. Data
    /// that exists and cannot be reached now is waited for, not replaced by an empty volume.
    pub(super) fn place_with_volumes(&mut self, formation: &Formation, kind: &TypeState, candidate: &Candidate<'_>) {
        let number = candidate.number.filter(|_| formation.has_numbered_volumes(kind));
        let owner = number.map(|number| (formation.key.app.clone(), kind.name.clone(), number));
        if let Some(reason) = owner.as_ref().and_then(|owner| self.claimed_numbers.get(owner)) {
            return self.wait(candidate, reason.clone());
        }

        let (host, volumes) = match self.choose_volumes(formation, kind, candidate, number) {
            Ok(chosen) => chosen,
            Err(reason) => return self.wait(candidate, reason),
        };
        let claims = self.claims(kind, &volumes, number);
        if let Some((owner, claim)) = owner.zip(claims.iter().find(|claim| !claim.delete_on_stop)) {
            self.claimed_numbers.insert(owner, Reason::VolumeInUse { volume: claim.id.clone(), job: candidate.job });
        }
        self.start(candidate, kind, host, claims);
    }

    /// Returns the job's host, and those of its volumes that exist there.
    fn choose_volumes(
        &mut self,
        formation: &Formation,
        kind: &TypeState,
        candidate: &Candidate<'_>,
        number: Option<u32>,
    ) -> Result<(HostIndex, Vec<Option<VolumeCandidate<'a>>>), Reason> {
        let best = self.by_host(formation, kind, number).into_iter().min_by_key(|(host, volumes)| {
            let count = volumes.iter().flatten().count();
            let in_use = volumes.iter().flatten().filter(|usable| usable.held_by.is_some()).count();
            let is_old =
                number.is_none() && volumes.iter().flatten().all(|usable| self.is_of_unknown_release(usable.volume));
            let is_unfit = self.unfit_reason(host, kind).is_some() || self.moving_reason(volumes).is_some();
            (is_old, Reverse(count), is_unfit, in_use, *host)
        });
        let Some((host_id, volumes)) = best else {
            let host = if formation.is_database(&kind.name) {
                self.host_for_peer(kind, candidate)?
            } else {
                self.best_host(kind, candidate.avoid).ok_or_else(|| self.explain_no_host(kind))?
            };
            return Ok((host, vec![None; kind.volumes.len()]));
        };

        if let Some(why) = self.unfit_reason(host_id, kind) {
            let first = volumes.iter().flatten().next().expect("the host has one of them");
            return Err(Reason::VolumeHost { volume: first.volume.id.clone(), host: host_id.to_string(), why });
        }
        match self.moving_reason(&volumes).or_else(|| in_use_reason(&volumes)) {
            Some(reason) => Err(reason),
            None => Ok((self.world.host_ids[host_id], volumes)),
        }
    }

    /// Returns the volumes for a path from which a job with this number may choose.
    fn eligible(&self, formation: &Formation, kind: &TypeState, path: &str, number: Option<u32>) -> Vec<&'a Volume> {
        let all = || self.world.volumes.created_for(&formation.key.app, &kind.name, path).filter(|it| it.is_reusable());
        if number.is_none() {
            return all().collect();
        }

        // A number has two volumes while a drain copies one, and after a failed start has left an empty one on another host.
        // The newer one counts in both cases. A volume without a time is just being created.
        let own = all().filter(|volume| volume.number == number);
        match own.max_by_key(|volume| (volume.created_at.is_none(), volume.created_at)) {
            Some(own) => vec![own],
            // The type was omni before, or an earlier version has created the volume during an update.
            None => all().filter(|volume| volume.number.is_none()).collect(),
        }
    }

    /// Returns the volumes for a job on an already chosen host. Fails while an outgoing job holds them.
    pub(super) fn claims_on(
        &mut self,
        formation: &Formation,
        kind: &TypeState,
        host: HostIndex,
    ) -> Result<Vec<VolumeClaim>, Reason> {
        if kind.volumes.is_empty() {
            return Ok(Vec::new());
        }
        let mut by_host = self.by_host(formation, kind, None);
        let volumes = by_host.remove(&self.world.hosts[host].id).unwrap_or_else(|| vec![None; kind.volumes.len()]);
        match in_use_reason(&volumes) {
            Some(reason) => Err(reason),
            None => Ok(self.claims(kind, &volumes, None)),
        }
    }

    /// Returns each host's usable volumes, in the order of the type's volume requests.
    fn by_host(
        &self,
        formation: &Formation,
        kind: &TypeState,
        number: Option<u32>,
    ) -> BTreeMap<&'a HostId, Vec<Option<VolumeCandidate<'a>>>> {
        let mut by_host: BTreeMap<&HostId, Vec<Option<VolumeCandidate<'_>>>> = BTreeMap::new();
        for (position, request) in kind.volumes.iter().enumerate().filter(|(_, request)| !request.delete_on_stop) {
            for volume in self.eligible(formation, kind, &request.path, number) {
                let Some(usable) = self.usable(formation, volume, number) else { continue };
                let of_host = by_host.entry(&volume.host).or_insert_with(|| vec![None; kind.volumes.len()]);
                let rank = |usable: &VolumeCandidate<'_>| {
                    (self.is_of_unknown_release(usable.volume), usable.held_by.is_some())
                };
                if of_host[position].as_ref().is_none_or(|before| rank(&usable) < rank(before)) {
                    of_host[position] = Some(usable);
                }
            }
        }
        by_host
    }

    /// Whether the release for which a volume was created is unknown: it was deleted or scaled to 0 before this
    /// scheduler started. The volume is still the app's. Newer volumes go first: an app that has both has been writing
    /// to the newer one.
    fn is_of_unknown_release(&self, volume: &Volume) -> bool {
        let key = FormationKey { app: volume.app.clone(), release: volume.release.clone() };
        self.world.formation(&key).is_none_or(|formation| formation.spec.is_none())
    }

    /// Returns the volume if a job of the formation may use it. A volume has one writer, so a live job keeps its own.
    fn usable(&self, formation: &Formation, volume: &'a Volume, number: Option<u32>) -> Option<VolumeCandidate<'a>> {
        if self.claimed_volumes.contains(&volume.id) {
            return None;
        }
        let is_single = || formation.kind(&volume.kind).is_some_and(|kind| kind.count == 1);
        let is_singleton =
            volume.release != formation.key.release && formation.is_database(&volume.kind) && is_single();
        match volume.holder.and_then(|holder| self.world.job(holder)).map(|job| (job.phase, job.uuid)) {
            None | Some((Phase::Pending { .. } | Phase::Stopped, _)) => Some(VolumeCandidate { volume, held_by: None }),
            Some((Phase::Stopping { .. }, job)) => Some(VolumeCandidate { volume, held_by: Some(job) }),
            // The next release of a singleton database waits for the data. It must not start on an empty volume.
            Some((Phase::Placed { .. } | Phase::Starting { .. } | Phase::Running { .. }, job)) => {
                // So does a rolling type, also from a release of which the scheduler knows only the jobs.
                let is_rolling = formation.kind(&volume.kind).is_some_and(|kind| formation.is_rolling(kind));
                let is_replaced = self.world.job(job).is_some_and(|job| job.release != formation.key.release);
                let is_own = number.is_some() && (volume.number == number || is_replaced);
                (is_own || is_singleton || (is_rolling && is_replaced))
                    .then_some(VolumeCandidate { volume, held_by: Some(job) })
            }
        }
    }

    /// Returns a reason to wait if one of the volumes is the source or the incomplete copy of a move.
    fn moving_reason(&self, volumes: &[Option<VolumeCandidate<'_>>]) -> Option<Reason> {
        let volume = volumes.iter().flatten().map(|usable| usable.volume).find(|volume| self.is_moving(volume))?;
        Some(Reason::VolumeMoving { volume: volume.id.clone() })
    }

    pub(super) fn is_moving(&self, volume: &Volume) -> bool {
        self.world.host(&volume.host).is_some_and(|host| host.tags.contains_key(&moving_tag(&volume.id)))
    }

    /// Returns why the type's jobs cannot run on a host. Draining does not count, because the data is there.
    pub(super) fn unfit_reason(&self, id: &HostId, kind: &TypeState) -> Option<String> {
        let Some(host) = self.world.host(id) else { return Some("is not in the cluster".into()) };
        if let Some((key, value)) = kind.tags.iter().find(|(key, value)| host.tags.get(key) != Some(value)) {
            return Some(format!("has no tag {key}={value}"));
        }
        if !host.has_memory_for(kind.requests.memory) {
            return Some("has too little memory".into());
        }
        host.omni_unschedulable_reason().map(str::to_owned)
    }

    fn claims(
        &mut self,
        kind: &TypeState,
        volumes: &[Option<VolumeCandidate<'_>>],
        number: Option<u32>,
    ) -> Vec<VolumeClaim> {
        let claim = |(request, usable): (&VolumeReq, &Option<VolumeCandidate<'_>>)| {
            let id = match usable {
                Some(usable) => usable.volume.id.clone(),
                None => self.ids.next().to_string(),
            };
            VolumeClaim {
                id,
                path: request.path.clone(),
                delete_on_stop: request.delete_on_stop,
                new: usable.is_none(),
                number: number.filter(|_| !request.delete_on_stop),
            }
        };
        kind.volumes.iter().zip(volumes).map(claim).collect()
    }
}
