//! A sleeping app in the simulated cluster, with two routers and the requests of its visitors.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flynn_router_snapshot::{Demand, Load, Snapshot};
use flynn_types::controller::{ExpandedFormation, app_meta};
use flynn_types::host::JobStatus;
use flynn_types::id::JobUuid;
use flynn_types::router::{Backend, StreamEvent, StreamEventKind};
use flynn_types::scaling::SLEEP_AFTER;

use crate::tests::cluster::{Cluster, Rng, formation, with};
use crate::{Event, Time};

pub(super) const SERVICE: &str = "shop-web";
pub(super) const IDLE_MS: u64 = 3000;
pub(super) const TICK_MS: u64 = 50;
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) release: String,
    pub(super) answered: usize,
    routers: [Router; 2],
    registered: BTreeSet<JobUuid>,
    rng: Rng,
}

#[derive(Default)]
struct Router {
    backends: BTreeSet<JobUuid>,
    draining: BTreeSet<JobUuid>,
    /// Each with its arrival, and the time that its job needs for it.
    held: Vec<(Time, Duration)>,
    /// Each with its end.
    in_flight: Vec<(JobUuid, Time)>,
    has_had_request: bool,
    report_at: Time,
}

pub(super) fn shop(release: &str) -> ExpandedFormation {
    let mut shop =
        with(formation("shop", release, &[("web", 2), ("worker", 1)]), "web", |web| web.service = SERVICE.into());
    let meta = [(SLEEP_AFTER, format!("{IDLE_MS}ms")), (app_meta::MIN_UPTIME, "2".to_owned())];
    shop.app.as_mut().unwrap().meta.extend(meta.map(|(key, value)| (key.to_owned(), value)));
    shop
}

impl Site {
    /// Returns a cluster with a standby scheduler, in which the app has fallen asleep.
    pub(super) fn asleep(seed: u64) -> Self {
        let mut cluster = Cluster::with(3, 2, seed);
        cluster.latency = TICK_MS - 10;
        let (routers, registered) = Default::default();
        let mut site = Self { cluster, release: "r".into(), answered: 0, routers, registered, rng: Rng(seed) };
        site.connect(0);
        site.connect(1);

        site.cluster.put(shop(&site.release));
        site.run(3 * IDLE_MS);
        assert_eq!(site.jobs(), (0, 1), "the idle time begins without a first request");
        site
    }

    /// Returns the numbers of web jobs and workers.
    pub(super) fn jobs(&self) -> (usize, usize) {
        ["web", "worker"].map(|kind| self.cluster.count("shop", &self.release, kind)).into()
    }

    pub(super) fn request(&mut self, router: usize, millis: u64) {
        let router = &mut self.routers[router];
        router.held.push((self.cluster.now, Duration::from_millis(millis)));
        if router.backends.is_empty() {
            router.report_at = self.cluster.now;
        }
    }

    /// The standby takes over, and a new scheduler becomes the standby.
    pub(super) fn kill_leader(&mut self) {
        let (old, added) = (self.cluster.leader, self.cluster.schedulers.len());
        self.cluster.schedulers[old].alive = false;
        self.cluster.lead(old + 1);
        self.cluster.start_scheduler(self.rng.below(u64::MAX).into());
        self.connect(added);
    }

    pub(super) fn connect(&mut self, scheduler: usize) {
        let mut events = Vec::new();
        for (number, state) in self.routers.iter().enumerate() {
            let router = number.to_string();
            let demand = Demand { measured: Some([(SERVICE.to_owned(), true)].into()), active: state.active() };
            let snapshot = Snapshot { routes: [("route".into(), SERVICE.into())].into(), jobs: state.backends.clone() };
            events.push(Event::RouterUp(router.clone()));
            events.push(Event::RouterDemand { router: router.clone(), demand });
            events.push(Event::RouterSnapshot { router, snapshot: snapshot.into() });
        }
        for job in self.registered.iter().copied() {
            events.push(Event::InstanceUp { service: SERVICE.into(), instance: job.to_string(), job });
        }
        for event in events {
            self.cluster.event_later(scheduler, Duration::ZERO, event);
        }
    }

    /// Unlike other events, those of one stream keep their order.
    pub(super) fn publish(&mut self, event: &Event) {
        for scheduler in self.cluster.leader..self.cluster.schedulers.len() {
            self.cluster.event_later(scheduler, Duration::from_millis(5), event.clone());
        }
    }

    pub(super) fn run(&mut self, millis: u64) {
        for _ in 0..millis.div_ceil(TICK_MS) {
            let stopped = self.update_discovery();
            for number in 0..self.routers.len() {
                // Each router learns of changes in its own time.
                if self.rng.below(3) > 0 {
                    self.update_backends(number);
                }
                self.serve(number, &stopped);
            }

            // The standby learns from the controller that a scale request is complete.
            let formations = self.cluster.controller.formations.iter();
            let scaling = formations.filter(|(_, formation)| formation.pending_scale_request.is_some());
            let scaling: Vec<_> = scaling.map(|(key, _)| key.clone()).collect();
            self.cluster.run(Duration::from_millis(TICK_MS));
            for key in scaling {
                self.publish(&Event::Formation(Box::new(self.cluster.controller.formations[&key].clone())));
            }
        }
        self.cluster.check();
    }

    /// Returns the jobs that a scheduler has ended.
    fn update_discovery(&mut self) -> BTreeSet<JobUuid> {
        let before = std::mem::take(&mut self.registered);
        let mut stopped = BTreeSet::new();
        for (id, job) in self.cluster.hosts.values().flat_map(|host| &host.jobs) {
            if job.report.status == JobStatus::Done {
                stopped.insert(*id);
            }
            if job.service.is_some()
                && job.report.status == JobStatus::Running
                && !self.cluster.deregistered.contains(id)
            {
                self.registered.insert(*id);
            }
        }
        for job in &before - &self.registered {
            self.publish(&Event::InstanceDown { service: SERVICE.into(), instance: job.to_string() });
        }
        stopped
    }

    fn update_backends(&mut self, number: usize) {
        let router = &mut self.routers[number];
        let before = std::mem::replace(&mut router.backends, self.registered.clone());
        let removed = &before - &router.backends;
        router.draining.extend(&removed);
        let busy: BTreeSet<_> = router.in_flight.iter().map(|(job, _)| *job).collect();
        let drained = &router.draining - &busy;
        router.draining.retain(|job| busy.contains(job));

        for (kind, jobs) in [
            (StreamEventKind::BackendUp, &router.backends - &before),
            (StreamEventKind::BackendDown, removed),
            (StreamEventKind::BackendDrained, drained),
        ] {
            for job in jobs {
                let backend = Backend { service: SERVICE.into(), job_id: format!("host-{job}"), ..Backend::default() };
                let event = StreamEvent { backend: Some(backend), ..StreamEvent::new(kind) };
                self.publish(&Event::Router { router: number.to_string(), event });
            }
        }
    }

    /// Invariant: every request gets a job, and no job is stopped under a request.
    fn serve(&mut self, number: usize, stopped: &BTreeSet<JobUuid>) {
        let now = self.cluster.now;
        let router = &mut self.routers[number];
        router.has_had_request |= !router.held.is_empty() || !router.in_flight.is_empty();
        self.answered += router.in_flight.extract_if(.., |(_, end)| *end <= now).count();
        assert!(router.in_flight.iter().all(|(job, _)| !stopped.contains(job)), "a job was stopped under a request");
        assert!(router.held.iter().all(|(since, _)| now.since(*since) < HOLD_TIMEOUT), "a request has waited in vain");

        // A job that has ended refuses the connection, and the request goes on waiting.
        if let Some(job) = router.backends.difference(stopped).next() {
            router.in_flight.extend(router.held.drain(..).map(|(_, time)| (*job, now + time)));
        }

        if router.report_at <= now {
            let demand = Demand { measured: None, active: router.active() };
            router.report_at = now + Duration::from_secs(1);
            router.has_had_request = false;
            self.publish(&Event::RouterDemand { router: number.to_string(), demand });
        }
    }
}

impl Router {
    fn active(&self) -> BTreeMap<String, Load> {
        let load = Load { in_flight: self.in_flight.len() as f64, is_waiting: !self.held.is_empty() };
        self.has_had_request.then(|| (SERVICE.to_owned(), load)).into_iter().collect()
    }
}
