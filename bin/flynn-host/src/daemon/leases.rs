//! The network's lease document in discoverd: the metadata of service `flannel`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use flynn_discoverd::Discoverd;
use flynn_discoverd_client::{Client, DiscoverdError, Document};
use flynn_network::{CasError, LeaseStore, LeaseStoreError, Leases};
use flynn_types::id::HostId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Stores subnet leases in discoverd and watches them.
pub(super) struct DiscoverdLeases {
    discoverd: Discoverd,
    document: Document<Leases>,
    /// The index of our latest write. A read with a lower index is stale.
    written: AtomicU64,
    changed: watch::Receiver<u64>,
}

impl DiscoverdLeases {
    /// Follows the document until `stop`.
    pub(super) fn follow(discoverd: Discoverd, client: &Client, stop: CancellationToken) -> Arc<Self> {
        let document = client.document(flynn_network::lease::SERVICE);
        let (sender, changed) = watch::channel(0);
        let mut revisions = document.watch();
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            loop {
                match revisions.next().await {
                    Ok(revision) => drop(sender.send_replace(revision.index)),
                    Err(err) => warn!(%err, "the lease document cannot be read"),
                }
            }
        }));
        Arc::new(Self { discoverd, document, written: AtomicU64::new(0), changed })
    }
}

fn failure(err: DiscoverdError) -> LeaseStoreError {
    LeaseStoreError(Box::new(err))
}

#[async_trait]
impl LeaseStore for DiscoverdLeases {
    async fn read(&self) -> Result<(Leases, u64), LeaseStoreError> {
        let found = self.document.read().await.map_err(failure)?;
        let (leases, index) = found.map_or_else(|| (Leases::default(), 0), |found| (found.value, found.index));
        let written = self.written.load(Ordering::Acquire);
        if index < written {
            let reason = format!("this node's copy is at index {index}, behind our own write {written}");
            return Err(LeaseStoreError(reason.into()));
        }
        Ok((leases, index))
    }

    async fn compare_and_set(&self, leases: &Leases, index: u64) -> Result<(), CasError> {
        match self.document.compare_and_set(index, leases.clone()).await {
            Ok(revision) => {
                self.written.fetch_max(revision.index, Ordering::AcqRel);
                Ok(())
            }
            Err(err) if err.is_conflict() => Err(CasError::Conflict),
            Err(err) => Err(CasError::Store(failure(err))),
        }
    }

    fn hosts(&self) -> Option<BTreeSet<HostId>> {
        let hosts: Option<BTreeSet<HostId>> = self.discoverd.hosts().iter().map(|id| id.parse().ok()).collect();
        hosts.filter(|hosts| !hosts.is_empty())
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.changed.clone()
    }
}
