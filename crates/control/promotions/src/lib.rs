//! Deploys the build of one app to another app, as a long operation.
//!
//! ```text
//! request: check both apps, create the release ─► release command ─► deployment ─► first job, if the target never had one
//! ```
//!
//! The new release shares the source's artifacts. The operation holds the target until the deployment begins, so no other release
//! comes between the migration and its code. From then on, the worker rolls a failure back as it does for a push.
//!
//! **Invariant:** the release command runs at most once for a promotion, and the deployment begins only after its success.

#![forbid(unsafe_code)]

mod api;
mod plan;
mod steps;

pub use api::endpoints;
pub use steps::kind;
