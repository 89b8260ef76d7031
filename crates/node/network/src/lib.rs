//! The containers' network of one node: a subnet leased in the cluster, a bridge with an address for every container,
//! and an overlay to the other nodes: the encrypted [`Tunnel`], or VXLAN in a cluster that has no secret.
//!
//! Entry points: [`Network::start`], then [`Network::allocate`] and [`Network::attach`] for each job. The hosts share
//! one lease document behind [`LeaseStore`]; the decisions about it are pure and live in [`lease`].
//!
//! Kernel state, by file: `bridge`, `overlay` (VXLAN device, routes, neighbours, forwarding entries), `firewall` (one
//! nftables table), `access` (which containers reach the platform's APIs), `attachment` (a container's interface),
//! `namespace` (network namespaces). `reconciler` repairs it. `tunnel` has the WireGuard device and the routing rules,
//! which exist before the host has a subnet. `port_guard` guards the ports between hosts,
//! `isolation` keeps apps apart, and `other_firewalls` lets our devices through those of other programs.
//! `dead_connections` resets connections inside containers, through `socket_table`.
//!
//! **Invariant**: a lease belongs to a host id and does not expire, even if the host is unreachable. Another host takes
//! over the subnet only if no other is free, the cluster has removed the host, and nothing responds at its address.
//!
//! **Invariant**: an address belongs to at most one job until that job releases it.
//!
//! **Invariant**: a restart changes only kernel state that is wrong, so it does not interrupt the traffic of running
//! containers. Shutdown leaves everything in place; only [`Network::clean_up`] removes it.
//!
//! **Invariant**: routes to other hosts are removed only after the lease document has been read.
//!
//! All kernel state is made in the network namespace of the calling thread; no runtime thread ever changes its own.
//!
//! # Who may reach what
//!
//! The firewall recognises containers by their MAC address. On the way to another host's API, the firewall masquerades
//! only the containers that may control hosts: the controller, the scheduler and operators' system apps. Other
//! components arrive with their own address, and can use only the open endpoints. Apps' jobs reach discovery only on
//! their own host.
//!
//! The network policy is a document in discoverd, and each host publishes the addresses of its jobs beside that
//! document. A new job does not wait for the rules, because the destinations that all apps may reach depend only on the
//! MAC address.
#![forbid(unsafe_code)]

mod access;
mod attachment;
mod bridge;
mod cleanup;
mod config;
mod dead_connections;
mod firewall;
mod firewall_events;
mod isolation;
mod kernel;
mod namespace;
mod network;
mod other_firewalls;
mod overlay;
mod pool;
mod port_guard;
mod proc_sys;
mod reconciler;
mod routes;
mod socket_table;
mod status;
mod store;
mod tunnel;

pub use access::Access;
pub use attachment::{AttachError, Attachment};
pub use cleanup::CleanUpError;
pub use config::{Config, OVERLAY_DEVICE, OVERLAY_PORT};
pub use dead_connections::{DeadPeer, ResetNotice, is_reachable};
pub use firewall::FirewallError;
pub use flynn_lease::{self as lease, InvalidNet, Ipv4Net, MacAddr};
pub use isolation::{AppRules, Isolation, IsolationRules};
pub use kernel::KernelError;
pub use lease::{InvalidSettings, Lease, LeaseEntry, Leases, OutOfSubnets, Settings};
pub use network::{Network, StartError};
pub use other_firewalls::default_denial;
pub use pool::AllocateError;
pub use port_guard::{PortGuard, Restriction};
pub use reconciler::ReconcileError;
pub use status::{PeerStatus, Status};
pub use store::{CasError, LeaseStore, LeaseStoreError};
pub use tunnel::{JOIN_SOURCE_PORT, Tunnel, TunnelPeer};
