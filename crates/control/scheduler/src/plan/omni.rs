//! Plans omni types, which run the same number of jobs on every host.

use std::collections::BTreeMap;

use super::draft::Draft;
use crate::reason::Reason;
use crate::world::{Formation, FormationIndex, HostIndex, JobIndex, TypeState};

impl Draft<'_> {
    pub(super) fn omni_type(&mut self, index: FormationIndex, formation: &Formation, kind: &TypeState) {
        let world = self.world;
        let per_host = world.guarded_count(formation, kind);
        if per_host == 0 && self.roll_over(index, formation, kind) {
            return;
        }
        let mut by_host: BTreeMap<HostIndex, Vec<JobIndex>> = BTreeMap::new();
        let mut unplaced = Vec::new();
        let mut jobs = self.evict_by_tags(kind);
        self.stop_for_restart(&mut jobs);
        for job in jobs.iter().copied() {
            match world.jobs[job].phase.host() {
                Some(host) => by_host.entry(host).or_default().push(job),
                None => unplaced.push(job),
            }
        }
        // One entry per missing job. Hosts that accept jobs come first.
        let (mut open, mut closed) = (Vec::new(), Vec::new());
        for (host, state) in world.hosts.iter().filter(|(_, host)| host.counts_for_omni() && host.has_tags(&kind.tags))
        {
            let mut here = by_host.remove(&host).unwrap_or_default();
            let surplus = here.len().saturating_sub(per_host);
            self.stop_surplus(&mut here, surplus);
            let lacks = std::iter::repeat_n(host, per_host.saturating_sub(here.len()));
            if state.omni_unschedulable_reason().is_none() { open.extend(lacks) } else { closed.extend(lacks) }
        }
        // The remaining jobs are on departing hosts. Leave them, unless the type is scaled to zero.
        for mut jobs in by_host.into_values().filter(|_| per_host == 0) {
            let all = jobs.len();
            self.stop_surplus(&mut jobs, all);
        }
        let lacking = open.len() + closed.len();
        let surplus = unplaced.len().saturating_sub(lacking);
        self.stop_surplus(&mut unplaced, surplus);
        let new = self.create(index, kind, &jobs, lacking - unplaced.len());
        let mut places = open.into_iter().chain(closed);
        for candidate in self.candidates(&unplaced, &new) {
            let Some(host) = places.next() else { break };
            let state = &world.hosts[host];
            let why = match state.omni_unschedulable_reason() {
                Some(why) => Some(why),
                None => (!state.has_memory_for(kind.requests.memory)).then_some("has too little memory"),
            };
            match why {
                Some(why) => self.wait(&candidate, Reason::OmniHost { host: state.id.to_string(), why: why.into() }),
                None => match self.reserve_host(index, kind, host).and_then(|()| self.claims_on(formation, kind, host))
                {
                    Ok(claims) => self.start(&candidate, kind, host, claims),
                    Err(reason) => self.wait(&candidate, reason),
                },
            }
        }
    }
}
