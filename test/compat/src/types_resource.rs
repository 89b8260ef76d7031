//! Released items of `flynn_types::resource`.

use crate::has_type;
use flynn_types::resource::{InvalidResource, Resource, ResourceType, Resources, format_value, parse_value};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;

fn resource_type_variants(this: ResourceType) {
    match this {
        ResourceType::Memory
        | ResourceType::Cpu
        | ResourceType::TempDisk
        | ResourceType::MaxFd
        | ResourceType::MaxProcs
        | ResourceType::Unknown => {}
    }
}
const _: [ResourceType; 5] = ResourceType::KNOWN;
fn resource_type_as_str(this: ResourceType) -> &'static str {
    ResourceType::as_str(this)
}
fn resource_type_default_limit(this: ResourceType) -> Option<i64> {
    ResourceType::default_limit(this)
}
implements!(ResourceType: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord + Hash + Serialize + DeserializeOwned);

fields!(Resource:
    request: Option<i64>, limit: Option<i64>
);
implements!(Resource: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn resources_fields(Resources(first): Resources) {
    let _: BTreeMap<ResourceType, Resource> = first;
}
fn resources_limit(this: &Resources, kind: ResourceType) -> Option<i64> {
    Resources::limit(this, kind)
}
fn resources_set_limit(this: &mut Resources, kind: ResourceType, limit: i64) {
    Resources::set_limit(this, kind, limit)
}
fn resources_fill_defaults(this: &mut Resources) {
    Resources::fill_defaults(this)
}
fn resources_parse(text: &str) -> Result<Resources, InvalidResource> {
    Resources::parse(text)
}
implements!(Resources: Send + Sync + Clone + Debug + Default + PartialEq + Eq + Serialize + DeserializeOwned);

fn invalid_resource_variants(this: InvalidResource) {
    match this {
        InvalidResource::Limit(first) => has_type::<String>(first),
        InvalidResource::Type(first) => has_type::<String>(first),
        InvalidResource::Value(first) => has_type::<String>(first),
    }
}
implements!(InvalidResource: Send + Sync + Clone + Debug + PartialEq + Eq + std::error::Error + Display);

fn call_parse_value(kind: ResourceType, text: &str) -> Result<i64, InvalidResource> {
    parse_value(kind, text)
}

fn call_format_value(kind: ResourceType, value: i64) -> String {
    format_value(kind, value)
}
