//! Asks the certificate authority when to renew a certificate.

use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use tracing::{debug, info};

use super::attempt::{Orders, Outcome, TaskResult};
use crate::authority::{OrderError, renewal_window};
use crate::record::CertificateRecord;
use crate::store::Lease;

/// Delay after an error of the certificate authority or the store.
const RETRY_DELAY: Duration = Duration::from_secs(3600);

pub(super) struct RenewalCheck {
    pub(super) orders: Arc<Orders>,
    pub(super) lease: Arc<dyn Lease>,
    pub(super) managed: Arc<CertificateRecord>,
}

impl RenewalCheck {
    /// Fetches the renewal window and stores it if it has changed.
    pub(super) async fn run(self) -> TaskResult {
        let delay = self.fetch_window().await.unwrap_or_else(|err| {
            debug!(domain = %self.managed.domain, %err, "cannot fetch the certificate's renewal window");
            RETRY_DELAY
        });
        TaskResult {
            domain: self.managed.domain.clone(),
            outcome: Outcome::RenewalChecked { again_at: Utc::now() + delay },
        }
    }

    async fn fetch_window(&self) -> Result<Duration, OrderError> {
        let CertificateRecord { domain, issued: Some(issued), renewal, .. } = &*self.managed else {
            return Ok(RETRY_DELAY);
        };
        let transport = self.orders.transport.for_order();
        let (window, delay) = renewal_window(&self.orders.context(&self.lease), &transport, issued).await?;
        if window != *renewal {
            if let Some(window) = &window {
                let why = window.explanation.as_deref();
                info!(%domain, start = %window.start, end = %window.end, why, "received a new renewal window");
            }
            self.lease.put(&CertificateRecord { renewal: window, ..CertificateRecord::clone(&self.managed) }).await?;
        }
        Ok(delay)
    }
}
