//! Applies host events: hosts join, change, become unreachable and are declared lost.

use flynn_types::host::SinkInfo;
use flynn_types::id::{HostId, JobUuid};

use crate::event::{HostListing, HostRegistration};
use crate::time::Time;
use crate::world::{
    BRIEF_FAULT_THRESHOLD, CHECK_INTERVAL, Check, DEFAULT_MAX_JOBS, Host, HostIndex, Listing, Phase, Timer, World,
};

const LIST_INTERVAL: std::time::Duration = std::time::Duration::from_secs(30);
const LIST_RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(1);
/// How often the jobs of a draining host are planned again.
const DRAIN_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

impl World {
    /// Applies a host's registration in discovery. An unreachable host that registers again may have recovered.
    pub(super) fn host_up(&mut self, registration: &HostRegistration, now: Time) {
        let existing = self.host_ids.get(&registration.id).copied();
        let index = match existing {
            Some(index) => index,
            None => {
                let index = self.hosts.insert(Host::new(registration.id.clone(), now));
                self.host_ids.insert(registration.id.clone(), index);
                index
            }
        };
        let host = &mut self.hosts[index];
        let before = (host.unschedulable_reason(), host.counts_for_omni(), host.draining);
        let max_jobs = registration.max_jobs.unwrap_or(DEFAULT_MAX_JOBS);
        let limit_changed = std::mem::replace(&mut host.max_jobs, max_jobs) != max_jobs;
        let tags = host.tags != registration.tags;
        host.addr.clone_from(&registration.addr);
        host.tags.clone_from(&registration.tags);
        (host.draining, host.shutting_down) = (registration.draining, registration.shutting_down);
        if !std::mem::replace(&mut host.registered, true) {
            // The new registration shows that the host is alive. A health check still has to show that it is reachable.
            host.failed_checks = 0;
        }
        let changed =
            tags || limit_changed || before != (host.unschedulable_reason(), host.counts_for_omni(), host.draining);
        self.dirty.hosts.insert(index);
        if changed || existing.is_none() {
            self.host_changed(index, now);
        }
    }

    /// Starts health checks of a host that left discovery. A host that announced its shutdown is removed at once.
    pub(super) fn host_down(&mut self, id: &HostId, now: Time) {
        let Some(index) = self.host_ids.get(id).copied() else { return };
        let host = &mut self.hosts[index];
        host.registered = false;
        if host.shutting_down {
            self.lose_host(index, now, "was shut down");
        } else if host.check == Check::No {
            host.check = Check::Due(now);
            host.suspect = true;
            self.dirty.hosts.insert(index);
            self.host_changed(index, now);
        }
    }

    /// Applies discovery's full list of hosts. A missing host only becomes suspect.
    pub(super) fn all_hosts(&mut self, hosts: &[HostRegistration], now: Time) {
        for registration in hosts {
            self.host_up(registration, now);
        }
        let present: std::collections::BTreeSet<&HostId> = hosts.iter().map(|registration| &registration.id).collect();
        let absent: Vec<HostId> = self
            .hosts()
            .filter(|host| !present.contains(&host.id) && !host.shutting_down)
            .map(|host| host.id.clone())
            .collect();
        for id in absent {
            self.host_down(&id, now);
        }
    }

    pub(super) fn on_checked(&mut self, id: &HostId, alive: bool, now: Time) {
        let Some(index) = self.host_ids.get(id).copied() else { return };
        let host = &mut self.hosts[index];
        if host.check != Check::InFlight {
            return;
        }
        if alive {
            host.failed_checks = 0;
            // Keep checking a host for as long as it is not registered.
            host.check = if host.registered { Check::No } else { Check::Due(now + CHECK_INTERVAL) };
            if std::mem::take(&mut host.suspect) {
                host.listing = Listing::Due(now);
                self.host_changed(index, now);
            }
        } else {
            if !std::mem::replace(&mut host.suspect, true) {
                self.host_changed(index, now);
            }
            let host = &mut self.hosts[index];
            host.check = Check::Due(now + CHECK_INTERVAL);
            if host.check_failed(now) && self.has_other_healthy_host(index) {
                return self.lose_host(index, now, "is unreachable");
            }
        }
        self.dirty.hosts.insert(index);
        self.set_timer(now + CHECK_INTERVAL, Timer::Host(index));
    }

    /// Whether another host is healthy. If none is, no host is declared lost: this scheduler may be the one that is cut
    /// off, and the jobs could not be placed anyway.
    fn has_other_healthy_host(&self, index: HostIndex) -> bool {
        self.hosts.iter().any(|(other, host)| other != index && host.listed.is_some() && host.is_healthy())
    }

    /// Removes a lost host and marks its jobs as stopped.
    pub(super) fn lose_host(&mut self, index: HostIndex, now: Time, why: &str) {
        self.dirty.hosts.remove(&index);
        self.dirty.unlisted.remove(&index);
        self.dirty.strays.retain(|(host, _), _| *host != index);
        let id = self.hosts[index].id.clone();
        // Omni counts shrink first: nothing replaces omni jobs elsewhere.
        self.hosts[index].listed = None;
        let jobs: Vec<_> = self.hosts[index].jobs.iter().copied().collect();
        for job in jobs {
            self.mark_stopped(job, None, Some(format!("host {id} {why}")), false, now);
        }
        self.host_ids.remove(&id);
        self.hosts.remove(index);
        self.mark_omni();
        self.retry_waiting();
    }

    /// Schedules a listing after a host's event stream has opened, to catch up on missed events.
    pub(super) fn stream_opened(&mut self, id: &HostId, now: Time) {
        let Some(index) = self.host_ids.get(id).copied() else { return };
        self.hosts[index].failed_checks = 0;
        self.hosts[index].listing = Listing::Due(now);
        self.dirty.hosts.insert(index);
    }

    /// Applies a host's listing, which is valid as of `requested_at`.
    pub(super) fn on_listed(
        &mut self,
        id: &HostId,
        requested_at: Time,
        term: Option<u64>,
        listing: Option<&HostListing>,
        now: Time,
    ) {
        let Some(index) = self.host_ids.get(id).copied() else { return };
        let Some(listing) = listing else {
            self.hosts[index].listing = Listing::Due(now + LIST_RETRY_DELAY);
            self.set_timer(now + LIST_RETRY_DELAY, Timer::Host(index));

            let host = &mut self.hosts[index];
            let first_failure = *host.listing_failed_at.get_or_insert(now);
            if !host.is_listed() && now.since(first_failure) >= BRIEF_FAULT_THRESHOLD {
                // A database's peer may be waiting for this host.
                host.cannot_be_listed = true;
                self.retry_waiting();
            }
            return;
        };
        for report in &listing.jobs {
            self.apply_report(index, report, now.min(requested_at), now);
        }
        for info in &listing.volumes {
            self.volume_on_host(id, info, now);
        }
        self.notice_deleted_volumes(id, requested_at, &listing.volumes);
        let host = &mut self.hosts[index];
        let before = (host.unschedulable_reason(), host.size());
        host.listed = Some(requested_at);
        host.cannot_be_listed = false;
        host.capacity = listing.capacity.or(host.capacity);
        let changed = before != (host.unschedulable_reason(), host.size());
        if listing.sinks.is_some() {
            host.sinks.clone_from(&listing.sinks);
        }
        let stale = term != self.leader_term();
        let host = &mut self.hosts[index];
        if stale {
            host.listing = Listing::Due(now);
        } else {
            host.fenced = term;
            host.listing = Listing::Due(now + LIST_INTERVAL);
            self.dirty.unlisted.remove(&index);
        }
        let due = if stale { now } else { now + LIST_INTERVAL };
        self.dirty.hosts.insert(index);
        self.set_timer(due, Timer::Host(index));
        if changed {
            self.host_changed(index, now);
        }
        self.look_up_missing_jobs(index, requested_at, &listing.jobs);
    }

    /// Schedules a lookup for each job that should be in the listing but is not.
    fn look_up_missing_jobs(&mut self, index: HostIndex, requested_at: Time, reports: &[crate::event::JobReport]) {
        let listed: std::collections::HashSet<JobUuid> = reports.iter().map(|report| report.uuid).collect();
        for job in self.hosts[index].jobs.iter().copied().collect::<Vec<_>>() {
            let state = &self.jobs[job];
            let start_in_flight = matches!(state.phase, Phase::Placed { accepted: false, .. });
            if !listed.contains(&state.uuid) && state.last_seen < requested_at && !start_in_flight {
                self.dirty.lookups.insert(job);
            }
        }
    }

    /// Marks everything for planning that depends on the host's capacity, tags or availability.
    fn host_changed(&mut self, index: HostIndex, now: Time) {
        self.retry_waiting();
        self.mark_omni();
        // Jobs of this host, and those of draining ones, which may have a place to go now.
        let drained = self.hosts.iter().filter(|(other, host)| host.draining || *other == index);
        for job in drained.flat_map(|(_, host)| host.jobs.iter().copied()).collect::<Vec<_>>() {
            self.mark_formation_of(job);
        }
        if self.hosts[index].draining {
            self.set_timer(now + DRAIN_INTERVAL, Timer::Host(index));
        }
    }

    /// Jobs of draining hosts are moved a few at a time.
    pub(crate) fn continue_drain(&mut self, index: HostIndex, now: Time) {
        let Some(host) = self.hosts.find(index).filter(|host| host.draining && !host.jobs.is_empty()) else { return };
        for job in host.jobs.iter().copied().collect::<Vec<_>>() {
            self.mark_formation_of(job);
        }
        self.set_timer(now + DRAIN_INTERVAL, Timer::Host(index));
    }

    /// Marks all formations that have an omni type.
    fn mark_omni(&mut self) {
        let omni = self.formations.iter().filter(|(_, formation)| formation.types.iter().any(|kind| kind.omni));
        self.dirty.formations.extend(omni.map(|(index, _)| index));
    }

    pub(super) fn on_sinks_synced(&mut self, id: &HostId, sinks: Option<Vec<SinkInfo>>, _now: Time) {
        let Some(index) = self.host_ids.get(id).copied() else { return };
        self.hosts[index].sinks = sinks;
        self.dirty.hosts.insert(index);
    }
}
