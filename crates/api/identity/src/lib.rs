//! Authentication and authorization for the internal APIs.
//!
//! An API declares its [`Endpoints`], each with the callers that it [`Allow`]s. [`Identities`] finds the [`Caller`]
//! behind the source address of a connection: the subnet leases say which host it belongs to, and that host knows the
//! job. No secret has to be handed out or rotated, and components of earlier releases are recognised too.
//!
//! The address is proof because apps' jobs lack the capabilities to forge one, and traffic between containers is never
//! masqueraded. Traffic to a host's own address may be, so a server in a host's network uses [`Identities::local`].
//! A router has its host's addresses, and [`close_to_routers`] keeps it away from the APIs that lead to the cluster's key.
//!
//! **Invariant:** an endpoint cannot be added without a rule. **Invariant:** a caller who cannot be identified is refused.

#![forbid(unsafe_code)]

mod caller;
mod endpoints;
mod identities;
mod leases;
mod routers;

pub use caller::{Allow, Caller};
pub use endpoints::{Endpoints, Rule};
pub use flynn_catalogue::{Grant, Right};
pub use identities::{Identities, is_local_address};
pub use routers::close_to_routers;
