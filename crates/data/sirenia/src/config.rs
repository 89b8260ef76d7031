//! Derives the database's configuration from the cluster state and the peer's role. Pure.

use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, Config, IdKey, PeerId, Role};

use crate::declare::Peers;

/// Returns the role of peer `id`.
pub(crate) fn role_in(cluster: &ClusterState, key: &IdKey, id: &PeerId) -> Role {
    let is_me = |entry: &Instance| key.peer(entry) == *id;
    if cluster.primary.as_ref().is_some_and(is_me) {
        Role::Primary
    } else if cluster.singleton {
        Role::Unassigned
    } else if cluster.sync.as_ref().is_some_and(is_me) {
        Role::Sync
    } else if cluster.deposed.iter().any(is_me) {
        Role::Deposed
    } else if cluster.asyncs.iter().any(is_me) {
        Role::Async
    } else {
        Role::Unassigned
    }
}

/// Returns the database configuration for a role, with the current addresses of upstream and downstream.
pub(crate) fn config_of(role: Role, id: &PeerId, cluster: &ClusterState, key: &IdKey, peers: &Peers<'_>) -> Config {
    let position = cluster.asyncs.iter().position(|entry| key.peer(entry) == *id);
    let (upstream, downstream) = match (role, position) {
        (Role::Primary, _) => (None, cluster.sync.as_ref()),
        (Role::Sync, _) => (cluster.primary.as_ref(), cluster.asyncs.first()),
        (Role::Async, Some(position)) => {
            let before = position.checked_sub(1).and_then(|before| cluster.asyncs.get(before));
            (before.or(cluster.sync.as_ref()), cluster.asyncs.get(position + 1))
        }
        _ => return stopped(),
    };
    let live = |entry: Option<&Instance>| entry.map(|entry| peers.refreshed(entry));
    let (upstream, downstream) = (live(upstream), live(downstream));
    Config { role, upstream, downstream, tunables: cluster.tunables.clone(), state: Some(cluster.clone()) }
}

/// Returns the configuration of a stopped database.
pub(crate) fn stopped() -> Config {
    Config { role: Role::None, ..Config::default() }
}

/// Whether changing from one configuration to the other requires no action.
pub(crate) fn same(one: &Config, other: &Config, key: &IdKey) -> bool {
    let endpoint = |instance: &Instance| (key.peer(instance), instance.addr.clone(), instance.proto.clone());
    let relevant_fields = |config: &Config| {
        let cluster = config.state.as_ref();
        (
            config.role,
            config.upstream.as_ref().map(endpoint),
            config.downstream.as_ref().map(endpoint),
            config.tunables.as_ref().map_or(0, |tunables| tunables.version),
            cluster.map(|cluster| {
                let members: Vec<_> = cluster.members().map(endpoint).collect();
                // The number of asyncs determines which of the members are deposed.
                (cluster.generation, cluster.singleton, cluster.asyncs.len(), members)
            }),
        )
    };
    relevant_fields(one) == relevant_fields(other)
}
