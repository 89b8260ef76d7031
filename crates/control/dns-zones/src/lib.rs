//! Proves domains to a certificate authority by records in DNS (DNS-01, RFC 8555 section 8.4).
//!
//! ```text
//! router that orders ─► challenges ─► provider ─► the zone's name servers ◄─ certificate authority
//!                           └──────► propagation ────────┘
//! ```
//!
//! An administrator gives the controller the keys of a zone (`zones`). The router that holds the lease on orders then asks the
//! controller to publish a challenge, polls until all name servers have it, and has it removed again.
//!
//! **Invariant:** a zone's keys never leave the controller. A router faces the internet, and such a key can redirect a whole domain.
//! **Invariant:** no team gets the private key of a certificate for a name in the zone unless that name is reserved for the team.
//! A challenge by HTTP proves that a name points to the cluster, but one by DNS would also succeed for the company's mail server.

#![forbid(unsafe_code)]

mod challenges;
pub mod propagation;
mod provider;
mod providers;
mod zones;

use flynn_endpoints::Endpoints;

pub fn endpoints() -> Endpoints {
    Endpoints::new().merge(zones::endpoints()).merge(challenges::endpoints())
}
