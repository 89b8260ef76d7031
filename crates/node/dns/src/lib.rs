//! Resolves discoverd names and forwards all other DNS queries.
//!
//! ```text
//!  UDP, TCP 53 ──► wire (parse) ──┬─ name in the zone ──► zone ◄── Directory (the registry's view)
//!                                 └─ any other ──► forward ──► upstream resolvers, small cache
//! ```
//!
//! [`DnsServer`] is the entry point; it looks services up in a [`Directory`]. [`resolv_conf`] finds the host's
//! resolvers.
//!
//! The codec is our own. A response for a discoverd name consists of the query's bytes plus records that point into
//! them, which preserves the query's letter case and needs no allocation.
//!
//! **Invariant:** a discoverd name is resolved inside the process. Only a query for a leader that is being replaced waits.
//! **Invariant:** parsing never panics and checks every index; `wire` and `zone` are pure except for the shuffle.
//! **Invariant:** the server never forwards to an address that it listens on.

#![forbid(unsafe_code)]

mod directory;
mod forward;
#[cfg(fuzzing)]
mod fuzz;
pub mod resolv_conf;
mod server;
mod tcp;
mod udp;
mod wire;
mod zone;

pub use directory::{Directory, Instance, ServiceView};
#[cfg(fuzzing)]
pub use fuzz::fuzz_query;
pub use server::{DnsConfig, DnsError, DnsServer, Sockets, Statistics};
