//! Hosts that come and go: drains, patches, losses and removals, and the report that shows them.
//!
//! Each daemon runs [`drive`]; the one that leads the cluster monitors acts. It observes the cluster, asks the pure `plan`
//! for the next steps, and notes them in the [`Roster`], which commands follow. Any host can continue.
//!
//! **Invariant:** a job starts on the copy of a volume only once the copy is complete, and never again on its source.
//! **Invariant:** a database peer leaves, or loses its volume, only while two others take writes.
//! **Invariant:** silence alone never costs an app its volume: only an operator's removal does.
//! **Invariant:** a removal gives up only the data that `flynn-inventory` has listed for the operator.
//!
//! # The life of a host
//!
//! ```text
//! joining ─► active ◄─► draining ─► removed
//!              ▲▼                      ▲
//!             down ─► lost ────────────┘
//!
//! drain, remove, patch ─► roster in discoverd ◄─► leading daemon: observe ─► plan ─► act
//!                                  ├─► discoverd: votes
//!                                  ├─► blob store: copies
//!                                  └─► each daemon: its own removal
//! ```
//!
//! A host stores whether it is draining, and publishes that fact with its registration. The scheduler then moves the
//! jobs without volumes. All other states are in the roster. The leading daemon moves database peers and volumes, gives
//! up the volumes of hosts that are gone, and frees the subnets of these hosts. The scheduler learns of these changes
//! from the controller's volume records.
//!
//! A drain or a removal is checked before it begins. Only one command checks at a time: the commands take turns as the
//! instances of one service in discoverd.
//!
//! A volume moves as a copy with a new id. Host tags mark the source and the incomplete copy. Hosts refuse jobs with a
//! marked volume, and the scheduler waits. Deleting the copy's tag commits the move.
//!
//! The volumes of deleted apps and of stopped database servers move in the same way. A cache has no data, so its job is only
//! stopped, and the scheduler starts the next one elsewhere.
//!
//! A removal names the host's Raft node, so a host of the same name can join again with a new node.

#![forbid(unsafe_code)]

mod actions;
mod database;
mod driver;
mod inventory;
mod lifecycle;
mod patch;
pub mod patch_api;
mod plan;
mod presence;
mod report;
mod requests;
mod roster;
mod view;

pub use driver::drive;
pub use lifecycle::{Lifecycle, LifecycleError};
pub use report::Report;
pub use requests::check_removal;
pub use roster::{Outcome, Patch, Progress, Roster};
