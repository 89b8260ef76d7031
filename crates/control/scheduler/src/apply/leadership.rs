//! Taking over and stepping down.

use flynn_types::id::JobUuid;

use crate::time::Time;
use crate::world::{Listing, Orphan, Phase, Role, SaveState, TAKE_OVER_TIMEOUT, Timer, World};

impl World {
    /// Applies a leader announcement from discovery. Ignores earlier terms.
    pub(super) fn on_leader(&mut self, ours: bool, term: u64, now: Time) {
        if term < self.term {
            return;
        }
        self.term = term;
        match (ours, self.role) {
            (true, Role::Leader { term: held, .. }) if held == term => {}
            (true, _) => self.become_leader(term, now),
            (false, _) => self.become_follower(),
        }
    }

    /// A host or the controller refused a write: it has seen a later leader.
    pub(super) fn on_deposed(&mut self, term: u64) {
        if self.leader_term().is_some_and(|held| term > held) {
            self.term = term;
            self.become_follower();
        }
    }

    fn become_leader(&mut self, term: u64, now: Time) {
        // List every host again. The request carries the new term, so the host refuses earlier leaders from then on.
        for index in self.hosts.indices() {
            let host = &mut self.hosts[index];
            host.fenced = None;
            host.listing = Listing::Due(now);
            if host.listed.is_some() {
                self.dirty.unlisted.insert(index);
            }
        }
        if self.role == Role::Follower {
            // The listings will report the strays again.
            self.dirty.strays.clear();
            // Assume that the previous leader saved these jobs. The comparison of all jobs finds any that it missed.
            for index in self.jobs.indices() {
                let save = &mut self.jobs[index].save;
                *save = SaveState { version: save.version, saved: save.version, ..SaveState::default() };
            }
        }
        self.role = Role::Leader { term, since: now };
        // No comparison finds the volumes that the previous leader failed to save.
        self.save_volumes_again();
        self.set_timer(now + TAKE_OVER_TIMEOUT, Timer::TakeOver);
        self.mark_all();
    }

    /// Steps down and discards all pending work, which the next leader plans again.
    fn become_follower(&mut self) {
        if self.role == Role::Follower {
            return;
        }
        self.role = Role::Follower;
        for index in self.jobs.indices() {
            self.jobs[index].save = SaveState::default();
            self.jobs[index].looked_up = false;
            match self.jobs[index].phase {
                // No host has confirmed these jobs. A host that still receives one will report it.
                Phase::Pending { .. } | Phase::Placed { .. } => {
                    let uuid = self.jobs[index].uuid;
                    let volumes = self.jobs[index].volumes.clone();
                    self.drop_new_volumes(uuid, &volumes);
                    self.forget(index);
                }
                Phase::Stopped => self.forget(index),
                Phase::Stopping { host, .. } => {
                    let since = self.jobs[index].last_seen;
                    self.set_phase(index, Phase::Running { host, since });
                }
                Phase::Starting { .. } | Phase::Running { .. } => {}
            }
        }
        for index in self.formations.indices() {
            self.formations[index].types.iter_mut().for_each(|kind| kind.exits.clear());
        }
        let dirty = &mut self.dirty;
        dirty.unsaved.clear();
        dirty.unsaved_volumes.clear();
        dirty.lookups.clear();
        dirty.strays.clear();
        dirty.orphans.clear();
        dirty.unlisted.clear();
        self.orphans.clear();
    }

    pub(super) fn orphan_found(&mut self, record: &flynn_types::controller::Job, uuid: JobUuid) {
        self.orphans.entry(uuid).or_insert_with(|| Orphan { record: record.clone(), in_flight: false });
        self.dirty.orphans.insert(uuid);
    }
}
