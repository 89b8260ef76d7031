//! Publishes the record of a DNS challenge, and waits until the zone's name servers have it.

use std::sync::Arc;
use std::time::Duration;

use flynn_tasks::Backoff;
use flynn_types::error::with_causes;
use tokio::time::Instant;
use tracing::warn;

use super::OrderError;
use crate::domain::Domain;
use crate::store::{Lease, StoreError};

/// Some providers update their name servers only every quarter of an hour.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// Takes the place of the check if no name server can be asked, as behind a firewall that lets no DNS out.
const BLIND_DELAY: Duration = Duration::from_secs(120);

pub(super) async fn publish(lease: &Arc<dyn Lease>, domain: &Domain, value: &str) -> Result<(), OrderError> {
    let failed = |reason| OrderError::Dns { domain: domain.clone(), reason };
    let of_store = |err: StoreError| failed(with_causes(&*err.source));
    lease.put_dns_challenge(domain, value).await.map_err(of_store)?;

    let started_at = Instant::now();
    let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));
    loop {
        let status = lease.dns_status(domain, value).await?;
        if !status.obstacle.is_empty() {
            return Err(failed(status.obstacle));
        }

        let is_confirmed = !status.confirmed_by.is_empty() || started_at.elapsed() > BLIND_DELAY;
        if status.missing_at.is_empty() && is_confirmed {
            return Ok(());
        }
        if started_at.elapsed() > PROPAGATION_TIMEOUT {
            return Err(failed(format!(
                "the provider has accepted the record, but the name servers {} lack it; is the zone delegated to that provider?",
                status.missing_at.join(", ")
            )));
        }
        tokio::time::sleep(backoff.pause()).await;
    }
}

/// A failure is only logged, because it must not cost the certificate.
pub(super) async fn withdraw(lease: &Arc<dyn Lease>, domain: &Domain, value: &str) {
    if let Err(err) = lease.remove_dns_challenge(domain, value).await {
        warn!(%domain, err = with_causes(&err), "the record of a DNS challenge stays in its zone");
    }
}
