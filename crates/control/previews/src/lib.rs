//! Runs pull requests and branches as temporary apps or projects.
//!
//! ```text
//! webhook or person ─► row in `previews` ─► task: app ─► operation: databases, variables ─► build ─► status at the provider
//!                                                                      ▲
//!                     each night: the parent's databases ─► copies in the seed's app ─► masking command
//! ```
//!
//! Requests only write down what they want. One task on one controller compares those rows with the cluster, takes the next step
//! for each, and purges what is closed or expired. So a lost event or a dead controller leaves nothing behind for long.
//!
//! A preview and a seed are ordinary apps of their parent's team. Having ids of their own, they share no database, link, short name
//! or build cache with the parent. They count towards the team's quota.
//!
//! The parent is always an app. If its code comes from the branch that its project follows, each preview is a whole project, which
//! begins with the copy of that one app and its databases. In place of a build, each commit then gets a plan and an apply.
//!
//! **Invariant:** a commit from a fork is built only by the id that a person has approved, and gets none of the parent's variables.
//! **Invariant:** the settings and the masking command come from the parent, never from the pull request.
//! **Invariant:** no preview copies a seed before its masking command has succeeded.
//! **Invariant:** that command gets no password of the parent's databases, and has no route out of the cluster.

#![forbid(unsafe_code)]

mod api;
mod child;
mod lifecycle;
mod origin;
mod parent;
mod project;
mod project_plan;
mod removal;
mod routes;
mod seeds;
mod set_up;
mod status;
mod table;
mod task;
mod variables;

pub use api::endpoints;
pub use task::task;

/// Returns the kinds of operations that previews start.
pub fn kinds(api: &flynn_core::ApiState) -> [std::sync::Arc<dyn flynn_operations::Kind>; 2] {
    [set_up::kind(api), project_plan::kind(api)]
}
