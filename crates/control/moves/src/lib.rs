//! Replaces an app's resource by a copy: `flynn resource move` and `flynn resource restore --replace`. They are two kinds of
//! operation of `flynn-operations`.
//!
//! The [`steps`] decide, and act only through [`Effects`]. The module `cluster` has the real effects. The simulator in
//! `tests/it/sim` runs the same steps, and the same load, through crashes and other faults.
//!
//! Each attempt to load has a tenant of its own. An interrupted load therefore starts over, and a controller that has lost the
//! operation without noticing can only write to a tenant that nobody will use.
//!
//! The rules refuse to deploy, scale or delete the app meanwhile. A controller of an earlier version does not, so each switch checks
//! that nothing of that kind has happened.
//!
//! # A move
//!
//! | Step | Does | Its undo |
//! |---|---|---|
//! | `stop` | holds new one-off jobs, waits for running ones, and scales the app to zero | gives the app its counts back, and ends the hold |
//! | `copy` | loads a dump into a new tenant, and switches to it | has the new tenant removed |
//! | `start` | waits until the jobs run | |
//!
//! The switch is one transaction. It records the resource, exchanges the attachments, creates a release with the app's former
//! counts, ends the hold, and makes the operation irreversible. A move never switches back, because a job may have written to the
//! copy.
//!
//! # A restore
//!
//! | Step | Does | Its undo |
//! |---|---|---|
//! | `load` | loads the past into a new resource of no app | deletes that resource, unless the app has got it |
//! | `stop` | as in a move, but stops the one-off jobs | as in a move |
//! | `switch` | exchanges the attachments in one transaction, with a release | stops the app, and exchanges them again |
//! | `start` | waits until the jobs stay up, redirects the earlier releases, and becomes irreversible | |
//!
//! A restore does switch back: its copy is older than the app's code, so the app may be unable to run on it.
//!
//! **Invariant:** a move gives the app the copy only if its formations stayed at zero from before the dump until the switch.
//! **Invariant:** a restore switches, in either direction, only after stopping the app's jobs on every host that answers.
//! **Invariant:** neither operation changes the old resource's data, or deletes a copy that the app has had.

#![forbid(unsafe_code)]

mod api;
mod cluster;
mod counts;
mod effects;
mod notes;
mod own_variables;
pub mod steps;

pub use api::endpoints;
pub use cluster::kinds;
pub use effects::{Effects, Transaction};
pub use notes::{Notes, Pause, Trial};
