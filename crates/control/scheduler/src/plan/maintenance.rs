//! Plans the actions that depend on a single object: stop steps, health checks, listings, fetches and saves.

use flynn_types::controller::Sink;
use flynn_types::host::SinkInfo;

use super::draft::Draft;
use crate::action::Action;
use crate::world::{Check, Fetch, Host, Listing, Phase, StopStep};

impl Draft<'_> {
    /// Plans the next step of each stopping job, and terminates strays.
    pub(super) fn stops(&mut self) {
        for index in &self.world.dirty.stopping {
            let job = &self.world.jobs[*index];
            self.actions.push(match job.phase {
                Phase::Stopping { step: StopStep::Due, .. } if self.world.routing.routers.is_backend(job.uuid) => {
                    Action::Deregister { job: *index }
                }
                _ => Action::Terminate { job: *index },
            });
        }
        for ((host, job), _) in self.world.dirty.strays.iter().filter(|(_, in_flight)| !**in_flight) {
            self.actions.push(Action::TerminateStray { host: *host, job: *job });
        }
    }

    pub(super) fn orphans(&mut self) {
        self.actions.extend(self.world.dirty.orphans.iter().map(|job| Action::SaveOrphan { job: *job }));
    }

    pub(super) fn hosts(&mut self) {
        for index in &self.world.dirty.hosts {
            let host = &self.world.hosts[*index];
            if matches!(host.check, Check::Due(at) if at <= self.now) {
                self.actions.push(Action::Check { host: *index });
            }
            if host.is_healthy() && matches!(host.listing, Listing::Due(at) if at <= self.now) {
                self.actions.push(Action::List { host: *index });
            }
            self.sinks(host);
        }
        self.actions.extend(self.world.dirty.lookups.iter().map(|job| Action::LookUp { job: *job }));
    }

    /// Makes a host's sinks match the controller's, except for those that the host manages itself.
    fn sinks(&mut self, host: &Host) {
        let (Some(desired), Some(current)) = (&self.world.sinks, &host.sinks) else { return };
        let same = |sink: &Sink, current: &SinkInfo| {
            let text =
                |config: &Option<Box<serde_json::value::RawValue>>| config.as_ref().map(|it| it.get().to_owned());
            current.id == sink.id && text(&sink.config) == text(&current.config)
        };
        let managed = |id: &str| current.iter().any(|current| current.id == id && current.host_managed);
        let missing =
            |sink: &&Sink| !sink.host_managed && !managed(&sink.id) && !current.iter().any(|it| same(sink, it));
        let put: Vec<_> = desired.values().filter(missing).map(|sink| sink.id.clone()).collect();
        let surplus = |current: &&SinkInfo| !current.host_managed && !desired.contains_key(&current.id);
        let remove: Vec<_> = current.iter().filter(surplus).map(|current| current.id.clone()).collect();
        if !put.is_empty() || !remove.is_empty() {
            self.actions.push(Action::SyncSinks { host: host.id.clone(), put, remove });
        }
    }

    pub(super) fn fetches(&mut self) {
        let due = self.world.dirty.fetches.iter().filter(|index| self.world.formations[**index].fetch == Fetch::Due);
        self.actions.extend(due.map(|index| Action::Fetch { formation: *index }));
    }

    pub(super) fn saves(&mut self) {
        let dirty = &self.world.dirty;
        let due = dirty.unsaved.iter().filter(|job| !self.world.has_unsaved_volume(**job));
        self.actions.extend(due.map(|job| Action::Save { job: *job }));
        self.actions.extend(dirty.unsaved_volumes.iter().map(|id| Action::SaveVolume { volume: id.clone() }));
    }
}
