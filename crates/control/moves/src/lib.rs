//! Moves a resource to another database server: `flynn resource move`. It is a kind of operation of `flynn-operations`.
//!
//! | Step | Does | Its undo |
//! |---|---|---|
//! | `stop` | notes the app's counts, scales it to zero, and waits | gives the app its counts back, and waits |
//! | `copy` | loads a dump into a new tenant, and switches to it | has the new tenant removed |
//! | `start` | waits until the jobs run | |
//!
//! The switch is one transaction. It records the resource, exchanges the attachments, creates a release with the app's former
//! counts, and makes the operation irreversible. A move never switches back, because a job may have written to the copy.
//!
//! Each attempt of `copy` has a tenant of its own. An interrupted load therefore starts over, and a controller that has lost the
//! operation without noticing can only write to a tenant that nobody will use.
//!
//! The rules refuse to deploy, scale or delete the app meanwhile. A controller of an earlier version does not, so the switch checks
//! that nothing of that kind has happened.
//!
//! **Invariant:** the app gets the copy only if its formations stayed at zero from before the dump until the switch.
//! **Invariant:** a move never changes or deletes the old resource's data.

#![forbid(unsafe_code)]

mod api;
mod copy;
mod counts;
mod jobs;
mod notes;
mod own_variables;
mod steps;

pub use api::endpoints;
pub use steps::ResourceMove;
