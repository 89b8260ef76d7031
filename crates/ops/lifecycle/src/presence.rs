//! Decides which hosts are down, lost or removed. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flynn_types::roster::Absence;

use crate::Roster;

/// A member that has just joined has not registered yet.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The leading daemon's knowledge of the hosts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Presence {
    /// The host of each Raft node.
    pub(crate) members: BTreeMap<u64, String>,
    pub(crate) registered: BTreeSet<String>,
    /// For how long each other member has been unregistered while the cluster had a majority.
    pub(crate) silence: BTreeMap<String, Duration>,
}

impl Presence {
    pub(crate) fn apply(&self, roster: &mut Roster, lost_after: Duration) {
        let Roster { absences, absent_nodes, .. } = roster;
        let nodes_of = |host: &String| {
            self.members.iter().filter(|(_, id)| *id == host).map(|(node, _)| *node).collect::<Vec<_>>()
        };
        let removed_nodes = &mut absences.removed_nodes;
        absences.absent.retain(|host, absence| match absence {
            Absence::Down | Absence::Lost => !self.registered.contains(host),
            Absence::Removing => {
                removed_nodes.extend(nodes_of(host).iter().chain(absent_nodes.get(host).into_iter().flatten()));
                *absence = Absence::Removed;
                true
            }
            // Until it is set up again.
            Absence::Removed => nodes_of(host).iter().all(|node| removed_nodes.contains(node)),
        });
        for (host, silence) in self.silence.iter().filter(|(_, silence)| **silence >= REGISTRATION_TIMEOUT) {
            let absence = absences.absent.entry(host.clone()).or_insert(Absence::Down);
            if *absence == Absence::Down && *silence >= lost_after {
                *absence = Absence::Lost;
            }
            absent_nodes.insert(host.clone(), nodes_of(host));
        }
        absent_nodes.retain(|host, _| absences.absent.contains_key(host) && !absences.is_removed(host));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies the knowledge that `a` is this node, and has been silent for these seconds.
    fn after(roster: &mut Roster, node: u64, seconds: u64) -> Option<Absence> {
        let presence = Presence {
            members: [(node, "a".to_owned())].into(),
            registered: (seconds == 0).then(|| "a".to_owned()).into_iter().collect(),
            silence: [("a".to_owned(), Duration::from_secs(seconds))].into(),
        };
        presence.apply(roster, Duration::from_secs(600));
        roster.absences.absent.get("a").copied()
    }

    #[test]
    fn a_silent_host_is_lost_until_it_returns() {
        let mut roster = Roster::default();
        // The silence starts over when another daemon leads.
        let states = [1, 599, 600, 5, 0].map(|seconds| after(&mut roster, 7, seconds));
        assert_eq!(states, [None, Some(Absence::Down), Some(Absence::Lost), Some(Absence::Lost), None]);
    }

    #[test]
    fn a_removed_host_returns_only_as_a_new_node_even_if_raft_had_forgotten_it() {
        let mut roster = Roster::default();
        after(&mut roster, 7, 600);
        roster.absences.absent.insert("a".to_owned(), Absence::Removing);
        Presence::default().apply(&mut roster, Duration::ZERO);
        let states = [7, 8].map(|node| after(&mut roster, node, 0));
        assert_eq!((states, roster.absences.removed_nodes), ([Some(Absence::Removed), None], [7].into()));
    }
}
