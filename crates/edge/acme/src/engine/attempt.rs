//! Makes one attempt to get a certificate and records the result.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::sync::Mutex;
use tracing::{error, info, warn};

use crate::authority::{Context, OrderError, Transport, finish, forget, place};
use crate::domain::Domain;
use crate::managed::{Issued, Managed};
use crate::metrics::AcmeMetrics;
use crate::next::{Action, failed};
use crate::settings::Settings;
use crate::store::Lease;

/// State shared by all orders.
pub(super) struct Orders {
    pub(super) settings: Settings,
    metrics: Arc<AcmeMetrics>,
    propagation: Duration,
    pub(super) transport: Transport,
    accounts: Mutex<()>,
}

impl Orders {
    pub(super) fn new(settings: Settings, propagation: Duration, metrics: Arc<AcmeMetrics>) -> Self {
        let transport = Transport::new(&settings.directory, settings.roots.as_deref());
        Self { settings, metrics, propagation, transport, accounts: Mutex::default() }
    }

    pub(super) fn context<'a>(&'a self, lease: &'a Arc<dyn Lease>) -> Context<'a> {
        Context { settings: &self.settings, lease, propagation: self.propagation, accounts: &self.accounts }
    }
}

pub(super) struct Attempt {
    pub(super) orders: Arc<Orders>,
    pub(super) lease: Arc<dyn Lease>,
    pub(super) domain: Domain,
}

/// The result of an order or a renewal check.
pub(super) struct Ended {
    pub(super) domain: Domain,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    /// `not_before` is the retry time of a failure that could not be stored.
    Ordered { not_before: Option<DateTime<Utc>> },
    /// `again_at` is the time of the next check.
    Looked { again_at: DateTime<Utc> },
}

impl Attempt {
    /// Executes the action. `managed` is the domain's stored record.
    pub(super) async fn run(self, managed: Option<Arc<Managed>>, action: Action) -> Ended {
        let id = || uuid::Uuid::new_v4().to_string();
        let mut managed = match managed {
            Some(managed) => Managed::clone(&managed),
            None => Managed::new(self.domain.clone(), id(), Utc::now()),
        };
        self.orders.metrics.orders.inc();
        let transport = self.orders.transport.for_order();
        let outcome = self.order(&transport, &mut managed, action).await;
        let not_before = match outcome {
            Ok(issued) => self.note_success(managed, issued).await,
            Err(err) => self.note_failure(managed, &err, transport.retry_after()).await,
        };
        Ended { domain: self.domain, outcome: Outcome::Ordered { not_before } }
    }

    async fn order(&self, transport: &Transport, managed: &mut Managed, action: Action) -> Result<Issued, OrderError> {
        let context = self.orders.context(&self.lease);
        let kind = match action {
            Action::Order(kind) => kind,
            Action::Resume(open) => {
                info!(domain = %self.domain, order = open.url, "open order is taken up again");
                match finish(&context, transport, &self.domain, &open).await {
                    Err(err @ OrderError::Refused { .. }) if !err.keeps_order() => {
                        // The server has lost or invalidated the order, so place a new one immediately.
                        warn!(domain = %self.domain, %err, "open order is given up for a new one");
                        if err.lost_account() {
                            forget(&context).await?;
                        }
                        open.challenge
                    }
                    outcome => return outcome,
                }
            }
            Action::Remove | Action::Wait(_) => unreachable!("attempts are for orders"),
        };
        let open = match place(&context, transport, managed, kind).await {
            Err(err) if err.lost_account() => {
                warn!(domain = %self.domain, %err, "a new account is made");
                forget(&context).await?;
                place(&context, transport, managed, kind).await?
            }
            placed => placed?,
        };
        info!(domain = %self.domain, order = open.url, challenge = %kind, "certificate is ordered");
        finish(&context, transport, &self.domain, &open).await
    }

    async fn note_success(&self, managed: Managed, issued: Issued) -> Option<DateTime<Utc>> {
        self.orders.metrics.issued.inc();
        let not_after = issued.not_after;
        let (issued, updated_at) = (Some(issued), Utc::now());
        let managed = Managed { issued, renewal: None, order: None, failure: None, updated_at, ..managed };
        match self.lease.put(&managed).await {
            Ok(()) => {
                info!(domain = %self.domain, %not_after, "automatic certificate is issued");
                None
            }
            // The stored record still has the order; resuming it returns the same certificate.
            Err(err) => self.note_failure(managed, &err.into(), None).await,
        }
    }

    /// Stores the failure and its retry time. Returns that time if the write fails.
    async fn note_failure(&self, managed: Managed, err: &OrderError, asked: Option<Duration>) -> Option<DateTime<Utc>> {
        self.orders.metrics.failures.inc();
        let now = Utc::now();
        let failure = failed(&managed, err.cause(asked), &self.orders.settings, now);
        let retry_at = failure.retry_at;
        warn!(domain = %self.domain, err = failure.last_error, %retry_at, "automatic certificate is not issued");
        let order = managed.order.clone().filter(|_| err.keeps_order());
        let managed = Managed { order, failure: Some(failure), updated_at: now, ..managed };
        let noted = self.lease.put(&managed).await;
        let err = noted.err()?;
        error!(domain = %self.domain, err = %OrderError::from(err), "the failure cannot be noted");
        Some(retry_at)
    }
}
