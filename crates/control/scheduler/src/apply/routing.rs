//! Applies service events from discovery and from routers.

use flynn_router_snapshot::Snapshot;
use flynn_types::id::JobUuid;
use flynn_types::router::StreamEvent;

use crate::time::Time;
use crate::world::{Phase, World};

impl World {
    pub(super) fn instance_up(&mut self, service: &str, instance: &str, job: JobUuid, now: Time) {
        self.routing.instance_up(service, instance, job, now);
        self.routing_changed(job, now);
    }

    pub(super) fn router_up(&mut self, router: &str) {
        self.routing.routers.remove(router);
        self.sleepers.demands.forget(router);
    }

    pub(super) fn router_silent(&mut self, router: &str, now: Time) {
        self.sleepers.demands.mark_silent(router);
        self.review_all_sleepers(now);
    }

    pub(super) fn router_down(&mut self, router: &str, now: Time) {
        self.sleepers.demands.forget(router);
        self.review_all_sleepers(now);
        for job in self.routing.routers.remove(router) {
            self.routing_changed(job, now);
        }
    }

    pub(super) fn router_snapshot(&mut self, router: &str, snapshot: &Snapshot, now: Time) {
        self.routing.routers.add_snapshot(router, snapshot);
        self.sleepers.demands.note_other_item(router);
        self.review_all_sleepers(now);

        // Only these jobs wait for a router to add them.
        let starting = self.jobs.iter().filter(|(_, job)| matches!(job.phase, Phase::Starting { .. }));
        for index in Vec::from_iter(starting.map(|(index, _)| index)) {
            self.service_changed(index, now);
        }
    }

    pub(super) fn router_event(&mut self, router: &str, event: &StreamEvent, now: Time) {
        if let Some(job) = self.routing.routers.apply(router, event) {
            self.routing_changed(job, now);
        }

        if self.sleepers.demands.note_other_item(router) {
            self.review_all_sleepers(now);
        } else if let Some(route) = &event.route {
            self.review_sleepers_of([&route.service], now);
        }
    }

    /// Checks whether the job is now up, or drained.
    fn routing_changed(&mut self, job: JobUuid, now: Time) {
        if let Some(index) = self.uuids.get(&job).copied() {
            self.service_changed(index, now);
            self.advance_stop(index, now);
        }
    }
}
