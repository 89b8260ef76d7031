//! Asks the certificate authority when to renew a certificate.

use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use tracing::{debug, info};

use super::attempt::{Ended, Orders, Outcome};
use crate::authority::{OrderError, renewal_window};
use crate::managed::Managed;
use crate::store::Lease;

/// Delay after an error of the certificate authority or the store.
const RETRY_DELAY: Duration = Duration::from_secs(3600);

pub(super) struct RenewalCheck {
    pub(super) orders: Arc<Orders>,
    pub(super) lease: Arc<dyn Lease>,
    pub(super) managed: Arc<Managed>,
}

impl RenewalCheck {
    /// Fetches the renewal window and stores it if it has changed.
    pub(super) async fn run(self) -> Ended {
        let pause = self.ask().await.unwrap_or_else(|err| {
            debug!(domain = %self.managed.domain, %err, "the authority does not say when to renew a certificate");
            RETRY_DELAY
        });
        Ended { domain: self.managed.domain.clone(), outcome: Outcome::Looked { again_at: Utc::now() + pause } }
    }

    async fn ask(&self) -> Result<Duration, OrderError> {
        let Managed { domain, issued: Some(issued), renewal, .. } = &*self.managed else { return Ok(RETRY_DELAY) };
        let transport = self.orders.transport.for_order();
        let (window, pause) = renewal_window(&self.orders.context(&self.lease), &transport, issued).await?;
        if window != *renewal {
            if let Some(window) = &window {
                let why = window.explanation.as_deref();
                info!(%domain, start = %window.start, end = %window.end, why, "the authority says when to renew the certificate");
            }
            self.lease.put(&Managed { renewal: window, ..Managed::clone(&self.managed) }).await?;
        }
        Ok(pause)
    }
}
