//! A database server, and the replicas that really have its data.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::discoverd::Instance;
use flynn_types::engine::{Engine, InstanceName, PLATFORM_SERVER};
use flynn_types::inventory::VolumeRecord;
use flynn_types::sirenia::{ClusterState, Role};

use crate::item::Item;
use crate::remains::PeerData;

/// The ids of hosts.
pub type Hosts<'a> = BTreeSet<&'a str>;

/// The platform's own server, or an instance.
#[derive(Clone, Debug, PartialEq)]
pub struct Server {
    /// That of its app and of its service.
    pub name: String,
    pub engine: &'static Engine,
    pub is_dedicated: bool,
    pub tenants: Vec<Item>,
    /// A cache has none, because it keeps nothing.
    pub replicas: Vec<Replica>,
    /// Includes the decommissioned ones.
    pub(crate) volumes: Vec<VolumeRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub host: String,
    /// `Unknown` until [`Server::assign_roles`], and after a drain has moved the volume of a stopped server.
    pub role: Role,
    /// Follows from the role until [`Server::apply_reports`].
    pub data: PeerData,
}

/// How much of an item's data is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    /// The remaining replicas may lag behind.
    NewestWrites,
    /// The remaining replicas may never have finished their first copy.
    PerhapsEverything,
    Everything,
}

/// Returns the peers that a state names, those with the newest data first.
pub fn members(state: &ClusterState) -> Vec<(Role, &Instance)> {
    let roles = [
        (Role::Primary, state.primary.as_slice()),
        (Role::Sync, state.sync.as_slice()),
        (Role::Async, &state.asyncs),
        (Role::Deposed, &state.deposed),
    ];

    let mut members = Vec::new();
    for (role, peers) in roles {
        members.extend(peers.iter().map(|peer| (role, peer)));
    }
    members
}

/// Returns the id of a peer's host, with which the id of its job begins.
pub fn host_of(peer: &Instance) -> &str {
    peer.meta.get("FLYNN_JOB_ID").and_then(|job| job.split('-').next()).unwrap_or_default()
}

impl Server {
    /// Returns a server without tenants and replicas, or `None` if no server can have this name.
    pub fn named(name: &str) -> Option<Self> {
        let (engine, is_dedicated) = match InstanceName::parse(name) {
            Some(instance) => (instance.engine, instance.dedicated.is_some()),
            None if name == PLATFORM_SERVER => (&Engine::POSTGRES, false),
            None => return None,
        };
        let name = name.to_owned();
        Some(Self { name, engine, is_dedicated, tenants: Vec::new(), replicas: Vec::new(), volumes: Vec::new() })
    }

    /// Returns a server as its state alone describes it, for the time in which the controller's database is down.
    pub fn of_state(name: &str, state: &ClusterState) -> Option<Self> {
        let mut server = Self::named(name)?;
        for (role, peer) in members(state) {
            server.add_replica(host_of(peer), role);
        }
        Some(server)
    }

    pub(crate) fn add_volume(&mut self, volume: &VolumeRecord) {
        if volume.decommissioned_at.is_none() {
            self.add_replica(&volume.host, Role::Unknown);
        }
        self.volumes.push(volume.clone());
    }

    /// A host keeps the first role that it gets.
    fn add_replica(&mut self, host: &str, role: Role) {
        if self.replica_on(host).is_none() {
            let data = if matches!(role, Role::Primary | Role::Sync) { PeerData::Current } else { PeerData::Outdated };
            self.replicas.push(Replica { host: host.to_owned(), role, data });
        }
    }

    pub fn replica_on(&self, host: &str) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.host == host)
    }

    /// Whether this is a dedicated server whose resource was deleted, or that has none, like the one that proves a backup.
    pub fn is_unused(&self) -> bool {
        self.is_dedicated && self.tenants.iter().all(|tenant| tenant.deletion.is_some())
    }

    /// Keeps only the replicas that the state names. Any other volume is empty, or has been left behind.
    ///
    /// `registered` are the peers that run now.
    pub fn assign_roles(&mut self, state: &ClusterState, registered: &[Instance]) {
        let with_volume = std::mem::take(&mut self.replicas);
        for (role, peer) in members(state) {
            if self.has_data(role, peer, registered) {
                self.add_replica(host_of(peer), role);
            }
        }

        // The state of a stopped server still names the hosts from which a drain has moved its volumes.
        if self.is_unused() {
            for replica in with_volume {
                self.add_replica(&replica.host, Role::Unknown);
            }
        }
    }

    /// Corrects the replicas by the answers of their peers, by host. The state names a peer before it has made its first copy,
    /// and a sync before it has caught up. So a standby without an answer may be outdated.
    pub fn apply_reports(&mut self, reports: &BTreeMap<String, PeerData>) {
        for replica in self.replicas.iter_mut().filter(|replica| replica.role != Role::Primary) {
            replica.data = reports.get(&replica.host).copied().unwrap_or(PeerData::Outdated);
        }
    }

    /// Whether the host that the state names for a member still has that member's volume.
    fn has_data(&self, role: Role, member: &Instance, registered: &[Instance]) -> bool {
        let host = host_of(member);
        let key = self.engine.id_key();

        // A peer with another id has started on an empty volume.
        let running: Vec<_> = registered.iter().filter(|peer| host_of(peer) == host).collect();
        if !running.is_empty() {
            let keeps_data = self.volumes.iter().any(|volume| volume.host == host);
            return keeps_data && running.iter().any(|peer| key.same(peer, member));
        }

        let volumes: Vec<_> = self.volumes.iter().filter(|volume| volume.host == host).collect();
        let retired = volumes.iter().filter(|volume| volume.decommissioned_at.is_some()).count();
        let has_live_volume = volumes.len() > retired;
        if self.is_unused() {
            // Beside a retired volume, the live one may be that of another peer.
            has_live_volume && retired == 0
        } else {
            // A drain retires the volume of a peer that keeps its role until it has handed over.
            has_live_volume || (retired > 0 && role != Role::Deposed)
        }
    }

    /// Returns how much is lost without the hosts for which `is_gone` holds, or `None` if every acknowledged write remains.
    pub fn extent(&self, is_gone: impl Fn(&str) -> bool) -> Option<Extent> {
        let mut remaining: Vec<&Replica> = self.replicas.iter().filter(|replica| !is_gone(&replica.host)).collect();
        if remaining.is_empty() {
            return Some(Extent::Everything);
        }

        remaining.retain(|replica| replica.data != PeerData::Unconfirmed);
        if remaining.is_empty() {
            return Some(Extent::PerhapsEverything);
        }

        let has_primary = remaining.iter().any(|replica| replica.role == Role::Primary);
        let has_writer = remaining.iter().any(|replica| replica.data == PeerData::Current);
        let is_complete = if *self.engine == Engine::VALKEY {
            // Its primary does not wait for the sync.
            has_primary
        } else if *self.engine == Engine::MONGODB {
            // Any majority of its peers acknowledges a write.
            has_writer && remaining.len() * 2 >= self.replicas.len()
        } else {
            has_writer
        };
        (!is_complete).then_some(Extent::NewestWrites)
    }
}
