//! Storage of the lease document.

use std::collections::BTreeSet;

use async_trait::async_trait;
use flynn_types::id::HostId;
use tokio::sync::watch;

use crate::Leases;

/// Stores the cluster's lease document with a compare-and-set that is atomic across hosts. In production it is the
/// metadata of the discoverd service `flannel`.
#[async_trait]
pub trait LeaseStore: Send + Sync + 'static {
    /// Returns the document and its index, or `(Leases::default(), 0)` if it does not exist. The result must reflect
    /// every [`Self::compare_and_set`] that returned success on this host.
    async fn read(&self) -> Result<(Leases, u64), LeaseStoreError>;

    /// Replaces the document if its index is still `index`; 0 creates it.
    async fn compare_and_set(&self, leases: &Leases, index: u64) -> Result<(), CasError>;

    /// Returns the cluster's hosts, including those that have been unreachable for less than a day, or `None` if they
    /// are unknown. The result is at least as recent as the previous [`Self::read`].
    fn hosts(&self) -> Option<BTreeSet<HostId>>;

    /// Notifies when the document may have changed; the value (the newest index) is not used. It may miss changes,
    /// because the document is also polled.
    fn watch(&self) -> watch::Receiver<u64>;
}

/// The lease document could not be read or written; the next attempt may succeed.
#[derive(Debug, thiserror::Error)]
#[error("reach the lease document")]
pub struct LeaseStoreError(#[source] pub Box<dyn std::error::Error + Send + Sync>);

#[derive(Debug, thiserror::Error)]
pub enum CasError {
    #[error("the lease document was changed by another host meanwhile")]
    Conflict,
    #[error(transparent)]
    Store(#[from] LeaseStoreError),
}
