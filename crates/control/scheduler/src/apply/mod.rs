//! Applies events to the world. A repeated, late or lost event does no harm.

mod controller;
mod hosts;
mod jobs;
mod leadership;
mod routing;
mod sleep;
mod volumes;

use crate::event::{Event, Response};
use crate::time::Time;
use crate::world::World;

impl World {
    /// Updates the world with one event.
    pub fn apply(&mut self, event: Event, now: Time) {
        match event {
            Event::HostUp(update) => self.host_up(&update, now),
            Event::HostDown(id) => self.host_down(&id, now),
            Event::Hosts(hosts) => self.all_hosts(&hosts, now),
            Event::Leader { ours, term } => self.on_leader(ours, term, now),
            Event::InstanceUp { service, instance, job } => self.instance_up(&service, &instance, job, now),
            Event::InstanceDown { service, instance } => drop(self.routing.instance_down(&service, &instance)),
            Event::RouterUp(router) => self.router_up(&router),
            Event::RouterDemand { router, demand } => self.on_demand(&router, demand, now),
            Event::RouterSilent(router) => self.router_silent(&router, now),
            Event::RouterSnapshot { router, snapshot } => self.router_snapshot(&router, &snapshot, now),
            Event::RouterDown(router) => self.router_down(&router, now),
            Event::Router { router, event } => self.router_event(&router, &event, now),
            Event::Formation(update) => self.on_formation(&update, now),
            Event::FormationsCurrent => self.formations_current = true,
            Event::ActiveFormations { requested_at, formations } => {
                self.active_formations(requested_at, formations, now)
            }
            Event::Volume(record) => self.volume_record(&record, now),
            Event::VolumesCurrent => self.volumes_current = true,
            Event::Sinks(sinks) => self.all_sinks(sinks),
            Event::Sink(sink) => self.sink(sink),
            Event::ActiveJobs { requested_at, jobs } => self.active_jobs(requested_at, jobs, now),
            Event::HostStream(id) => self.stream_opened(&id, now),
            Event::HostJob { host, report } => self.host_job(&host, &report, now),
            Event::HostVolume { host, event } => self.host_volume(&host, &event, now),
            Event::Restart(job) => self.request_restart(job, now),
            Event::Response(response) => self.on_response(response, now),
        }
        if self.pending_comparison.is_some()
            && self.can_schedule(now)
            && let Some((requested_at, records)) = self.pending_comparison.take()
        {
            self.active_jobs(requested_at, records, now);
        }
    }

    fn on_response(&mut self, response: Response, now: Time) {
        match response {
            Response::Checked { host, alive } => self.on_checked(&host, alive, now),
            Response::Listed { host, requested_at, term, listing } => {
                self.on_listed(&host, requested_at, term, listing.as_deref(), now);
                self.compare_deferred();
            }
            Response::Started { job, host, outcome } => self.on_started(job, &host, outcome, now),
            Response::LookedUp { job, host, outcome } => self.on_looked_up(job, &host, outcome, now),
            Response::Deregistered { job, done } => self.on_deregistered(job, done, now),
            Response::Terminated { job, done } => self.on_terminated(job, done, now),
            Response::StrayTerminated { host, job } => self.on_stray_terminated(&host, job),
            Response::Saved { job, version, outcome } => self.on_saved(job, version, outcome, now),
            Response::VolumeSaved { volume, version, outcome } => self.on_volume_saved(&volume, version, outcome, now),
            Response::OrphanSaved { job } => self.on_orphan_saved(job),
            Response::ScaleCompleted { formation, request, outcome } => {
                self.on_scale_completed(&formation, &request, outcome, now)
            }
            Response::ScaleExplained { formation, request, outcome } => {
                self.on_scale_explained(&formation, &request, outcome, now);
            }
            Response::Fetched { formation, outcome } => self.on_fetched(&formation, outcome, now),
            Response::SinksSynced { host, sinks } => self.on_sinks_synced(&host, sinks, now),
            Response::Deposed { term } => self.on_deposed(term),
        }
    }
}
