//! Changes the password of a database while its apps keep running: `flynn resource rotate`, an operation of `flynn-operations`.
//!
//! A user of PostgreSQL or MongoDB has one password, and no engine can close only the connections that have used an old one. So the
//! apps log in as an interim user while the owner gets its new password. That takes two deployments, and leaves the owner's name
//! as it was. A Redis accepts both passwords for a while, and needs one deployment.
//!
//! | Step | Does | Its undo |
//! |---|---|---|
//! | `prepare` | chooses the passwords; creates the interim user, or has a Redis accept the new password too | removes what no job uses |
//! | `interim` | deploys each app with the interim user, and waits for the jobs that still have the old password | deploys the owner again |
//! | `change` | becomes irreversible; sets the owner's password, which closes its connections; records it | |
//! | `restart` | deploys each app with the new password, and waits as above | |
//! | `retire` | removes the interim user, or the old password of a Redis | |
//!
//! An immediate rotation has no step `interim`, and retires before it restarts.
//!
//! Stored releases do not change. The controller replaces the old passwords wherever it hands a release out
//! (`flynn_core::app_data`). It does that for the interim user too, so the resource's record always has the owner's credentials.
//!
//! **Invariant:** unless the rotation is immediate, new jobs get credentials that work, whichever step has failed.
//! **Invariant:** a rotation that succeeds leaves no earlier password that works.

mod api;
mod apps;
mod notes;
mod steps;

pub(crate) use api::endpoints;
pub use steps::kind;
