//! Released items of `flynn_types::sirenia`.

use flynn_types::discoverd::{Instance, ServiceMeta};
use flynn_types::sirenia::{
    ClusterState, Config, DatabaseInfo, Freeze, IdKey, PeerId, PeerInfo, Role, Status, Tunables,
};
use flynn_types::time::GoTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;

fields!(ClusterState:
    generation: u64, freeze: Option<Freeze>, singleton: bool, init_wal: String, primary: Option<Instance>,
    sync: Option<Instance>, asyncs: Vec<Instance>, deposed: Vec<Instance>, tunables: Option<Tunables>,
    other: BTreeMap<String, Value>
);
fn cluster_state_from_meta(meta: &ServiceMeta) -> Result<Option<ClusterState>, serde_json::Error> {
    ClusterState::from_meta(meta)
}
fn cluster_state_members(this: &ClusterState) -> impl Iterator<Item = &Instance> {
    ClusterState::members(this)
}
implements!(ClusterState: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(Freeze:
    frozen_at: GoTime, reason: String
);
implements!(Freeze: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(Tunables:
    data: BTreeMap<String, String>, version: u64
);
implements!(Tunables: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(Config:
    role: Role, upstream: Option<Instance>, downstream: Option<Instance>, tunables: Option<Tunables>,
    state: Option<ClusterState>
);
implements!(Config: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(DatabaseInfo:
    config: Option<Config>, running: bool, synced_downstream: Option<Instance>, xlog: String, user_exists: bool,
    read_write: bool
);
implements!(DatabaseInfo: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fields!(PeerInfo:
    id: PeerId, role: Role, retry_pending: Option<GoTime>, state: Option<ClusterState>, peers: Vec<Instance>,
    waiting_for: Option<String>
);
implements!(PeerInfo: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fn role_variants(this: Role) {
    match this {
        Role::Unknown | Role::Primary | Role::Sync | Role::Async | Role::Unassigned | Role::Deposed | Role::None => {}
    }
}
fn role_as_str(this: Role) -> &'static str {
    Role::as_str(this)
}
fn role_runs(this: Role) -> bool {
    Role::runs(this)
}
implements!(Role: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Hash + Display + Serialize + DeserializeOwned);

fields!(Status:
    peer: Option<PeerInfo>, database: Option<DatabaseInfo>
);
implements!(Status: Send + Sync + Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned);

fn peer_id_fields(PeerId(first): PeerId) {
    let _: String = first;
}
implements!(PeerId: Send + Sync + Clone + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned + Display);

fn id_key_fields(IdKey(first): IdKey) {
    let _: String = first;
}
fn id_key_of_process_type(process_type: &str) -> Option<IdKey> {
    IdKey::of_process_type(process_type)
}
fn id_key_peer(this: &IdKey, instance: &Instance) -> PeerId {
    IdKey::peer(this, instance)
}
fn id_key_same(this: &IdKey, one: &Instance, other: &Instance) -> bool {
    IdKey::same(this, one, other)
}
implements!(IdKey: Send + Sync + Clone + Debug + PartialEq + Eq + Hash);
