//! Released items of `flynn_types::status`.

use flynn_types::status::{Health, Status, StatusBody};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Debug;

fn health_variants(this: Health) {
    match this {
        Health::Healthy | Health::Unhealthy => {}
    }
}
implements!(Health: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Serialize + DeserializeOwned);

fields!(Status:
    status: Health, version: Option<String>, detail: Option<Value>
);
fn status_new(status: Health, version: &str) -> Status {
    Status::new(status, version)
}
fn status_healthy(version: &str) -> Status {
    Status::healthy(version)
}
fn status_unreachable() -> Status {
    Status::unreachable()
}
fn status_is_healthy(this: &Status) -> bool {
    Status::is_healthy(this)
}
implements!(Status: Send + Sync + Clone + Debug + PartialEq + Serialize + DeserializeOwned);

fn status_body_fields<S>(StatusBody { data }: StatusBody<S>) {
    let _: S = data;
}
