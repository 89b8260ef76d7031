//! Cluster membership: creating a cluster, joining it, and choosing the voters.

mod bootstrap;
mod join;
mod membership;
mod reconciler;

pub(crate) use join::{JoinRequests, handle_announce, join};
pub(crate) use reconciler::reconcile_membership;
