//! The queue of builds that need no client, and the repositories whose pushes fill it.
//!
//! ```text
//! request or webhook ─► row in `builds` ─► hint to a receiver ─► it claims the build, and reports its progress and log
//! ```
//!
//! **Invariant:** a queued build starts only after the earlier builds of its app have ended.

#![forbid(unsafe_code)]

mod api;
mod delivery;
pub mod deploy_key;
mod events;
mod pull_request;
mod queue;
pub mod source;
pub mod webhook;

pub use api::endpoints;
pub use delivery::{Recipient, receive};
pub use events::update_previews;
pub use queue::{enqueue, tasks};
