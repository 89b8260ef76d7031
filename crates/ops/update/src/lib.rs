//! The releases on a host, and updates of a whole cluster.
//!
//! [`Store`] downloads and installs releases. Each daemon serves [`api`] and runs [`drive`]; the one that leads the cluster
//! monitors carries out the update that [`State`] describes. It asks the pure `plan` for one step at a time, so any host
//! can continue after an interruption.
//!
//! **Invariant:** a daemon's program is installed only after it has served, so a reboot always finds one that works.
//! **Invariant:** a host's version and a component's checkpoint are recorded before they change, so a rollback finds them.
//! **Invariant:** system apps change only while all daemons run the new version, and new components come last.
//! **Invariant:** each host verifies a release with its own root keys, wherever the files come from.

#![forbid(unsafe_code)]

pub mod api;
mod apps;
mod driver;
mod plan;
mod prune;
mod state;
mod store;

pub use driver::drive;
pub use prune::prune_releases;
pub use state::{State, Update};
pub use store::{Progress, Store};
