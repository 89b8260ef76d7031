//! The HTTP API: a file per resource.

mod acme;
mod app;
mod artifact;
mod attach;
mod cluster;
mod deleted;
mod deployment;
mod environment;
mod event;
mod formation;
mod history;
mod inventory;
mod job;
mod maintenance;
mod managed_certificate;
mod network;
mod operation;
mod overview;
mod pending_change;
mod release;
mod resource;
mod route;
mod schedule;
mod setup;
mod sink;
mod status;
mod volume;
mod watch;
mod worker;

use std::sync::Arc;

use axum::{Extension, Router};
use flynn_core::ApiState;
use flynn_endpoints::Endpoints;
use flynn_monitoring::RecentRequests;

use status::HealthCheck;

/// Returns the router of the API, with the caches that some of its handlers share.
pub(crate) fn router(api: ApiState) -> Router {
    let health_check = Arc::new(HealthCheck::default());
    let recent_requests = Arc::new(RecentRequests::default());
    endpoints().into_router(api).layer(Extension(health_check)).layer(Extension(recent_requests))
}

/// Returns all endpoints: those of this crate, and then those of the features.
pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .merge(acme::endpoints())
        .merge(app::endpoints())
        .merge(artifact::endpoints())
        .merge(deleted::endpoints())
        .merge(environment::endpoints())
        .merge(overview::endpoints())
        .merge(cluster::endpoints())
        .merge(deployment::endpoints())
        .merge(event::endpoints())
        .merge(formation::endpoints())
        .merge(job::endpoints())
        .merge(history::endpoints())
        .merge(inventory::endpoints())
        .merge(schedule::endpoints())
        .merge(maintenance::endpoints())
        .merge(managed_certificate::endpoints())
        .merge(network::endpoints())
        .merge(operation::endpoints())
        .merge(flynn_moves::endpoints())
        .merge(pending_change::endpoints())
        .merge(release::endpoints())
        .merge(resource::endpoints())
        .merge(route::endpoints())
        .merge(crate::scale_out::endpoints())
        .merge(setup::endpoints())
        .merge(sink::endpoints())
        .merge(status::endpoints())
        .merge(volume::endpoints())
        .merge(worker::endpoints())
        .merge(flynn_backups::endpoints())
        .merge(flynn_builds::endpoints())
        .merge(flynn_dns_zones::endpoints())
        .merge(flynn_instances::endpoints())
        .merge(flynn_monitoring::endpoints())
        .merge(flynn_notifications::endpoints())
        .merge(flynn_people::endpoints())
        .merge(flynn_previews::endpoints())
        .merge(flynn_projects::endpoints())
        .merge(flynn_promotions::endpoints())
        .merge(flynn_scaling::endpoints())
}
