//! Decides which process types are asleep. A sleeping type keeps its count, but wants no jobs.
//!
//! Sleep is stored nowhere, so waking needs neither the controller nor its database. A new scheduler takes an app without jobs
//! for asleep, and gives an app with jobs its whole idle time again.
//!
//! The jobs stop as in a deployment, after all routers have drained them. A request that comes at that moment is therefore either
//! answered by an old job, or held and reported.
//!
//! **Invariant:** jobs stop for sleep only while every router reports, and says that it holds their requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use flynn_router_snapshot::Demand;
use flynn_types::id::{AppId, JobUuid};

use crate::time::Time;
use crate::world::{Formation, FormationIndex, Phase, Role, SleepTimes, Sleeper, Timer, TypeState, World};

/// The obstacles to an app's sleep at one moment.
#[derive(Default)]
struct Activity {
    has_jobs: bool,
    has_requests: bool,
    is_scaling: bool,
    services: BTreeSet<Arc<str>>,
}

impl World {
    pub(super) fn on_demand(&mut self, router: &str, demand: Demand, now: Time) {
        let concerns_all = demand.measured.is_some();
        let services = self.sleepers.demands.apply(router, demand);
        if concerns_all {
            self.review_all_sleepers(now);
        } else {
            self.review_sleepers_of(&services, now);
        }
    }

    pub(super) fn review_sleepers_of<'a>(&mut self, services: impl IntoIterator<Item = &'a String>, now: Time) {
        let apps = services.into_iter().filter_map(|service| self.sleepers.by_service.get(service.as_str())).flatten();
        for app in apps.cloned().collect::<BTreeSet<_>>() {
            self.review_sleep(&app, now);
        }
    }

    pub(super) fn review_all_sleepers(&mut self, now: Time) {
        for app in Vec::from_iter(self.sleepers.apps.keys().cloned()) {
            self.review_sleep(&app, now);
        }
    }

    /// Another scheduler has started a job of this type. It has known of a request or a deployment.
    pub(super) fn stay_awake_for(&mut self, formation: FormationIndex, kind: &str, now: Time) {
        let formation = &self.formations[formation];
        let app = Arc::clone(&formation.key.app);
        if formation.kind(kind).is_some_and(|kind| self.can_sleep(formation, kind))
            && let Some(sleeper) = self.sleepers.apps.get_mut(&app)
        {
            sleeper.idle_since = sleeper.idle_since.max(now);
            self.review_sleep(&app, now);
        }
    }

    /// Puts the app's web types to sleep or wakes them. Call it after each change to what [`Activity`] is made of.
    pub(crate) fn review_sleep(&mut self, app: &Arc<AppId>, now: Time) {
        let releases: Vec<_> = self.apps.get(app).into_iter().flatten().copied().collect();
        let known = self.sleepers.remove(app);
        let Some(times) = self.sleep_times(&releases) else {
            if known.is_some() {
                self.set_asleep(&releases, false);
            }
            return;
        };

        let activity = self.activity(&releases);
        let is_new_and_awake = known.is_none() && activity.has_jobs;
        let mut sleeper: Sleeper = known.unwrap_or_default();

        // A router whose reports are missing may have requests for an app that is awake.
        let may_have_requests = activity.has_jobs && !self.sleepers.demands.is_complete();
        let is_busy = activity.has_requests || activity.is_scaling || may_have_requests;
        if sleeper.was_scaling {
            sleeper.idle_since = now + times.watch_time;
        } else if sleeper.was_busy || is_new_and_awake {
            sleeper.idle_since = sleeper.idle_since.max(now);
        }
        sleeper.was_busy = is_busy;
        sleeper.was_scaling = activity.is_scaling;

        // One timer is enough: if it fires too early, that review sets the next one.
        let due = sleeper.idle_since + times.idle_time;
        if !is_busy && due > now && sleeper.timer.is_none_or(|timer| timer <= now || timer > due) {
            sleeper.timer = Some(due);
            self.set_timer(due, Timer::Sleep(releases[0]));
        }
        self.sleepers.insert(app, sleeper, activity.services);
        self.set_asleep(&releases, !is_busy && due <= now);
    }

    /// Each formation has a copy of the app, and the newest copy counts. Returns `None` if the app does not sleep.
    fn sleep_times(&self, releases: &[FormationIndex]) -> Option<SleepTimes> {
        let formations = releases.iter().map(|index| &self.formations[*index]);
        let specs = formations.filter(|it| it.is_scaled_up()).filter_map(|it| it.spec.as_ref());
        specs.max_by_key(|spec| (spec.app.updated_at, spec.updated_at))?.sleep_times
    }

    fn activity(&self, releases: &[FormationIndex]) -> Activity {
        // A deployment watches the web jobs until it has replaced the last worker.
        let is_deploying = releases.iter().filter(|index| self.formations[**index].is_scaled_up()).count() > 1;
        let mut activity = Activity { is_scaling: is_deploying, ..Activity::default() };
        for formation in releases.iter().map(|index| &self.formations[*index]) {
            let scale = formation.spec.as_ref().and_then(|spec| spec.scale.as_ref());
            for kind in formation.types.iter().filter(|kind| kind.count > 0 && kind.service.is_some()) {
                // A type that cannot sleep runs all the time, and must not wake the others for that.
                activity.has_jobs |=
                    !kind.jobs.is_empty() && (self.can_sleep(formation, kind) || !formation.is_asleep());
                activity.is_scaling |= scale.is_some_and(|scale| scale.awaits(&kind.name));
                activity.services.extend(kind.services.iter().cloned());
            }
        }

        let demands = &self.sleepers.demands;
        activity.has_requests = activity.services.iter().any(|service| demands.loads(service).next().is_some());
        activity
    }

    /// Whether all routed traffic of the type would wake it. A worker has no such traffic.
    fn can_sleep(&self, formation: &Formation, kind: &TypeState) -> bool {
        if kind.service.is_none() || kind.omni || formation.is_database(&kind.name) {
            return false;
        }

        let demands = &self.sleepers.demands;
        let (held, others): (Vec<_>, Vec<_>) = kind.services.iter().partition(|service| demands.is_held(service));
        let has_other_traffic =
            others.iter().any(|service| demands.needs_jobs(service) || self.routing.routers.is_routed(service));
        !held.is_empty() && !has_other_traffic
    }

    fn set_asleep(&mut self, releases: &[FormationIndex], is_idle: bool) {
        for index in releases {
            for position in 0..self.formations[*index].types.len() {
                let formation = &self.formations[*index];
                let kind = &formation.types[position];
                let is_asleep = is_idle && kind.count > 0 && self.can_sleep(formation, kind);
                let half_stopped = self.half_stopped_jobs(kind);
                if is_asleep == kind.is_asleep && half_stopped == kind.half_stopped {
                    continue;
                }

                let kind = &mut self.formations[*index].types[position];
                if is_asleep != kind.is_asleep {
                    // The next start is no restart, so it has no back-off.
                    kind.exits.clear();
                }
                kind.is_asleep = is_asleep;
                kind.half_stopped = half_stopped;
                self.mark_formation(*index);
            }
        }
    }

    /// An earlier leader may have died between deregistering a job and stopping it. Such a job never gets a request again, and
    /// would keep the app from getting a new job.
    fn half_stopped_jobs(&self, kind: &TypeState) -> Vec<JobUuid> {
        let Role::Leader { since, .. } = self.role else { return Vec::new() };
        let mut loads = kind.services.iter().flat_map(|service| self.sleepers.demands.loads(service));
        if kind.service.is_none() || !loads.any(|load| load.is_waiting) {
            return Vec::new();
        }

        let mut found = Vec::new();
        for job in kind.jobs.iter().map(|job| &self.jobs[*job]) {
            let is_inherited = job.adopted.is_some() || job.created < since;
            if is_inherited && matches!(job.phase, Phase::Running { .. }) && !self.routing.is_registered(job.uuid) {
                found.push(job.uuid);
            }
        }
        found
    }
}
