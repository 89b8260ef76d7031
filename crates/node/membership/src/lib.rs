//! The cluster's secret: which hosts get it, and the tunnel between those that have it.
//!
//! The host that creates a cluster creates its [`secret`]. The WireGuard key of each address is derived from it, so no
//! keys are distributed, and a host may change its address. Other hosts ask for the secret at discovery's port ([`join`]);
//! [`state`] decides whether they get it, and who is a member. A cluster of an earlier release gets a secret once its
//! update has ended ([`driver`]). Until then it works as before.
//!
//! [`Membership::open`] comes before discovery, which uses it as its `Admission`. [`Membership::run`] comes after.
//!
//! **Invariant:** a cluster has one secret. It is on disk before it is used for data or given to another host.
//! **Invariant:** a host with a secret never returns to clear text, nor to an earlier secret ([`rotation`]).
//! **Invariant:** the secret crosses the network only encrypted to the host that asked for it.
//!
//! # How a host joins
//!
//! ```text
//! new host ── POST /cluster/join, from port 1112, past the tunnel ─► member: by token, network or invitation
//!          ◄─ the secret and the other hosts, encrypted ───────────
//! new host ══ WireGuard, with keys derived from secret and address ═► discoverd: announce, learner, voter
//! ```
//!
//! For each member's address, routing rules send the cluster's ports into the tunnel. A connection from such an address
//! therefore proves that the sender has the key. The firewall drops the packets that a missing route would let out in
//! clear text. A member also sends the join request, to introduce its own address. The answer names the other host's
//! own address, so an operator may name any address of that host (`addresses`).
//!
//! The node that creates a Raft cluster creates the secret first. In a cluster of an earlier release, one host creates
//! the secret once all hosts have agreed, and the other hosts ask that host.
//!
//! After a rotation, hosts keep the earlier keys of the database for reading, and backups include these keys.

#![forbid(unsafe_code)]

mod addresses;
pub mod api;
mod asking;
mod client;
mod driver;
mod join;
mod join_problems;
mod membership;
mod policy;
mod rotation;
mod secret;
mod state;
mod storage;

pub use addresses::source_towards;
pub use client::{connect_as_stranger, hosts_of, own_address_beside};
pub use join_problems::JoinProblem;
pub use membership::{Config, Membership, MembershipError};
pub use policy::Policy;
pub use rotation::{NextSecret, SecretIds};
pub use secret::{InvalidToken, JoinToken};
pub use storage::{FILES, has_secret};
