//! The inventory of a cluster's data: where each database and volume is, whose it is, and which copy could bring it back.
//!
//! [`Inventory::new`] joins the controller's records. [`Server::assign_roles`] adds what discovery knows about the peers of a
//! database server, and [`Server::apply_reports`] what those peers say about their data. Drains, removals, recoveries and early
//! purges all decide from the result, and [`Inventory::loss`] is the list that they show.
//!
//! **Invariant:** no I/O and no clock, so equal records give equal answers.
//! **Invariant:** a missing fact can only lengthen the list of losses: a replica without a known role may be outdated.

#![forbid(unsafe_code)]

mod inventory;
mod item;
mod loss;
mod remains;
mod server;
#[cfg(test)]
mod tests;

pub use inventory::{Inventory, Volume};
pub use item::{Deletion, Item};
pub use loss::{Loss, Purge};
pub use remains::{PeerData, hosts_with_remains, registration_of};
pub use server::{Extent, Hosts, Replica, Server, host_of, members};
