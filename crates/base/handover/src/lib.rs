//! A process hands its sockets to the one that replaces it.
//!
//! There are two ways. [`pass`] gives named descriptors to a child, which receives them with [`Passed`]. [`offer`] and
//! [`take`] move any number of sockets over a [`Control`] connection, also between unrelated processes. [`notify`]
//! reports to systemd.
//!
//! **Invariant:** the old process keeps its sockets open until the new one serves, so no queued connection is reset.

#![forbid(unsafe_code)]

mod control;
mod exchange;
mod notify;
mod passed;
mod point;
mod successor;

pub use control::{Control, MAX_DESCRIPTORS};
pub use exchange::{HandoverError, Predecessor, offer, take};
pub use notify::notify;
pub use passed::{FIRST_DESCRIPTOR, NAMES, Passed, pass};
pub use point::MeetingPoint;
pub use successor::{end, signal_to};
