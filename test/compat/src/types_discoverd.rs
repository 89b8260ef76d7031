//! Released items of `flynn_types::discoverd`.

use crate::has_type;
use flynn_types::discoverd::{
    Event, EventKind, Instance, InvalidInstance, InvalidServiceName, LastIndex, LeaderChange, LeaderType, RaftLeader,
    SECRET_META, ServiceConfig, ServiceMeta, instance_id, is_platform_service, validate_service_name,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;

fn call_is_platform_service(name: &str) -> bool {
    is_platform_service(name)
}

const _: &str = SECRET_META;

fn leader_type_variants(this: LeaderType) {
    match this {
        LeaderType::Oldest | LeaderType::Manual => {}
    }
}
fn leader_type_as_str(this: LeaderType) -> &'static str {
    LeaderType::as_str(this)
}
implements!(LeaderType: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Hash + Serialize + DeserializeOwned);

fields!(ServiceConfig:
    leader_type: LeaderType
);
implements!(ServiceConfig: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(Instance:
    id: String, addr: String, proto: String, meta: BTreeMap<String, String>, index: u64
);
fn instance_new(proto: &str, addr: &str, meta: BTreeMap<String, String>) -> Instance {
    Instance::new(proto, addr, meta)
}
fn instance_same_registration(this: &Instance, other: &Instance) -> bool {
    Instance::same_registration(this, other)
}
fn instance_without_secrets(this: &Instance) -> Instance {
    Instance::without_secrets(this)
}
fn instance_host_port(this: &Instance) {
    let _: Option<(&str, u16)> = Instance::host_port(this);
}
fn instance_validate(this: &Instance) -> Result<(), InvalidInstance> {
    Instance::validate(this)
}
implements!(Instance: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn call_instance_id(proto: &str, addr: &str) -> String {
    instance_id(proto, addr)
}

fn invalid_instance_variants(this: InvalidInstance) {
    match this {
        InvalidInstance::Address { addr, problem } => has_type::<(String, &'static str)>((addr, problem)),
        InvalidInstance::Id { expected } => has_type::<String>(expected),
        InvalidInstance::NoProto | InvalidInstance::Proto => {}
    }
}
implements!(InvalidInstance: Send + Sync + Clone + Debug + PartialEq + Eq + std::error::Error + Display);

fn invalid_service_name_variants(this: InvalidServiceName) {
    match this {
        InvalidServiceName::Empty | InvalidServiceName::Characters => {}
    }
}
implements!(InvalidServiceName: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + std::error::Error + Display);

fn call_validate_service_name(name: &str) -> Result<(), InvalidServiceName> {
    validate_service_name(name)
}

fields!(ServiceMeta:
    data: Option<Box<RawValue>>, index: u64, leader_id: String
);
implements!(ServiceMeta: Send + Sync + Clone + Debug + Default + Serialize + DeserializeOwned + PartialEq + Eq);

fn event_kind_variants(this: EventKind) {
    match this {
        EventKind::Up
        | EventKind::Update
        | EventKind::Down
        | EventKind::Leader
        | EventKind::Current
        | EventKind::ServiceMeta
        | EventKind::Unknown => {}
    }
}
implements!(EventKind: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Hash + Serialize + DeserializeOwned + Display);

fields!(Event:
    service: String, kind: EventKind, instance: Option<Instance>, service_meta: Option<ServiceMeta>
);
implements!(Event: Send + Sync + Clone + Debug + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(LeaderChange:
    id: String
);
implements!(LeaderChange: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(RaftLeader:
    host: String
);
implements!(RaftLeader: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(LastIndex:
    last_index: u64
);
implements!(LastIndex: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);
