//! Service discovery: a registry of services, their instances, leaders and metadata, replicated with Raft, and its HTTP
//! API on port 1111. `flynn-dns` serves it over DNS.
//!
//! Entry points: [`Discoverd::start`] with a [`Config`]; [`Discoverd::registry`] for readers in the same process.
//! Inside: `registry` decides what commands do (pure), `consensus` orders them (the only place that knows openraft),
//! `replica` holds the result and feeds the event streams, `cluster` manages members and voters, `liveness` expires
//! instances, `peer` carries messages between nodes, and `http` serves clients.
//!
//! Every node holds the whole registry and serves reads and streams from it. A read with `?consistent=true` first waits
//! until the node has every write that was acknowledged before. Followers forward writes to the leader, except that
//! clients of the advertised address are redirected, as by the Go server. Containers of apps see no secrets, and can
//! register only themselves, in services that belong to no other app. Strangers can only ask to join ([`Admission`]).
//!
//! **Invariant:** a write is acknowledged only after a majority of the voters has it on disk.
//! **Invariant:** an instance is only dropped by a log entry of a leader that a majority follows, and never because
//! discoverd itself paused, restarted or held an election.
//! **Invariant:** no lock is held across I/O, and a slow subscriber delays no other client.

#![forbid(unsafe_code)]

mod admission;
mod cluster;
mod config;
mod consensus;
mod http;
mod liveness;
mod node;
mod peer;
mod registry;
mod replica;
mod runtime;

pub use self::http::{Audience, rules};
pub use admission::Admission;
pub use config::{Config, Timing, Trust};
pub use consensus::continue_alone;
pub use replica::{EventKinds, RegistryHandle, SUBSCRIBER_QUEUE, SharedEvent, Subscription, SubscriptionError};
pub use runtime::{Discoverd, StartError};
