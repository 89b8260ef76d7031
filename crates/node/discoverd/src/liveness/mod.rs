//! Instance liveness: leases in the leader's memory, which heartbeats renew and which otherwise expire.

mod batch;
mod expiry;
mod leases;

pub(crate) use batch::Batcher;
pub(crate) use expiry::expire;
pub(crate) use leases::Leases;
