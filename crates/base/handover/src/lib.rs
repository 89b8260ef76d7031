//! A process hands its sockets to the one that replaces it.
//!
//! There are two ways. [`pass`] gives named descriptors to a child, which receives them with [`InheritedFds`]. [`offer`] and
//! [`take`] move any number of sockets over a [`Control`] connection, also between unrelated processes. [`notify`]
//! reports to systemd.
//!
//! **Invariant:** the old process keeps its sockets open until the new one serves, so no queued connection is reset.

#![forbid(unsafe_code)]

mod control;
mod listener;
mod notify;
mod passed;
mod process;
mod protocol;

pub use control::{Control, MAX_DESCRIPTORS};
pub use listener::HandoverListener;
pub use notify::notify;
pub use passed::{FIRST_DESCRIPTOR, InheritedFds, NAMES, pass};
pub use process::{send_signal, terminate};
pub use protocol::{HandoverError, Predecessor, offer, take};
