//! Projects: plans and applies their files, follows their branches, and keeps the catalogues of templates.
//!
//! ```text
//! request, template or push ─► planning ─► start ─► operation: databases ─► code ─► prepare ─► start each app ─► wait ─► finish
//!                                 │                                                                                   │
//!          flynn-project-file, flynn-project-plan                     routes, schedules and removals in one transaction
//! ```
//!
//! Each service is an ordinary app, so deployments, logs, quotas, drains and backups need to know nothing about projects. The
//! table `project_apps` says which apps belong together. A task publishes that in discovery, where hosts find the links between
//! those apps and their short names.
//!
//! An apply uses the same rules as a person's commands do, with the rights that its caller had. It locks only the project,
//! because the worker has to change the apps meanwhile. Until its last step, it only adds things and switches releases, so it can
//! go back. gitreceive fetches and builds for it, because the controller has neither git nor the rules for a build's network.
//!
//! **Invariant:** neither an apply nor its undoing deletes an app, a volume or a database.
//! **Invariant:** a generated secret is stored before any job can have it, and stays after a failed apply.
//! **Invariant:** a push adds no route, and takes in no existing app.

#![forbid(unsafe_code)]

mod api;
mod apply;
mod fetch;
mod live;
mod planning;
pub mod previews;
mod publish;
mod pushes;
mod start;
mod table;
mod templates;

pub use api::endpoints;
pub use apply::kind;
pub use table::{Member, StoredBranch, StoredProject};

/// Returns the background tasks of a controller in a cluster.
pub fn tasks(api: &flynn_core::ApiState) -> Vec<flynn_background::Task> {
    vec![publish::task(api), pushes::task(api)]
}
