//! Makes one attempt to get a certificate and records the result.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use tokio::sync::Mutex;
use tracing::{error, info, warn};

use crate::authority::{Context, OrderError, Transport, finish, place, reset_account};
use crate::challenge::ChallengeKind;
use crate::domain::Domain;
use crate::metrics::AcmeMetrics;
use crate::plan::{Action, challenge, next_failure};
use crate::record::{CertificateRecord, IssuedCertificate};
use crate::settings::Settings;
use crate::store::Lease;

/// An authority may reject any nonce, and the library gives up after three in a row. That is no reason for the long pause after a
/// failure.
const MAX_NONCE_RETRIES: usize = 3;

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
pub(super) struct TaskResult {
    pub(super) domain: Domain,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    /// `not_before` is the retry time of a failure that could not be stored.
    Ordered { not_before: Option<DateTime<Utc>> },
    /// `again_at` is the time of the next check.
    RenewalChecked { again_at: DateTime<Utc> },
}

impl Attempt {
    /// Executes the action. `managed` is the domain's stored record.
    pub(super) async fn run(self, managed: Option<Arc<CertificateRecord>>, action: Action) -> TaskResult {
        let id = || uuid::Uuid::new_v4().to_string();
        let mut managed = match managed {
            Some(managed) => CertificateRecord::clone(&managed),
            None => CertificateRecord::new(self.domain.clone(), id(), Utc::now()),
        };
        self.orders.metrics.orders.inc();
        let transport = self.orders.transport.for_order();

        let mut settings = self.orders.settings.clone();
        let outcome = match self.add_dns_challenge(&mut settings).await {
            Ok(()) => self.order_despite_bad_nonces(&settings, &transport, &mut managed, action).await,
            Err(err) => Err(err),
        };

        let not_before = match outcome {
            Ok(issued) => self.record_success(managed, issued, &settings).await,
            Err(err) => self.record_failure(managed, &err, transport.retry_after(), &settings).await,
        };
        TaskResult { domain: self.domain, outcome: Outcome::Ordered { not_before } }
    }

    /// Fits the challenges to this domain. DNS comes first where it is possible, because it also works behind NAT and proxies.
    async fn add_dns_challenge(&self, settings: &mut Settings) -> Result<(), OrderError> {
        let obstacle = self.lease.dns_status(&self.domain, "").await?.obstacle;
        if self.domain.is_wildcard() {
            settings.challenges.clear();
        }

        if obstacle.is_empty() {
            settings.challenges.insert(0, ChallengeKind::Dns01);
        } else if self.domain.is_wildcard() {
            return Err(OrderError::Dns { domain: self.domain.clone(), reason: obstacle });
        }
        Ok(())
    }

    async fn order_despite_bad_nonces(
        &self,
        settings: &Settings,
        transport: &Transport,
        managed: &mut CertificateRecord,
        action: Action,
    ) -> Result<IssuedCertificate, OrderError> {
        // The plan has chosen among the challenges that all domains have.
        let action =
            if matches!(action, Action::Order(_)) { Action::Order(challenge(Some(managed), settings)) } else { action };

        let mut outcome = self.order(settings, transport, managed, action.clone()).await;
        for _ in 0..MAX_NONCE_RETRIES {
            if !outcome.as_ref().is_err_and(OrderError::is_bad_nonce) {
                break;
            }
            let next = managed.order.clone().map_or_else(|| action.clone(), Action::Resume);
            outcome = self.order(settings, transport, managed, next).await;
        }
        outcome
    }

    async fn order(
        &self,
        settings: &Settings,
        transport: &Transport,
        managed: &mut CertificateRecord,
        action: Action,
    ) -> Result<IssuedCertificate, OrderError> {
        let context = Context { settings, ..self.orders.context(&self.lease) };
        let kind = match action {
            Action::Order(kind) => kind,
            Action::Resume(open) => {
                info!(domain = %self.domain, order = open.url, "resuming an open order");
                match finish(&context, transport, &self.domain, &open).await {
                    Err(err @ OrderError::Refused { .. }) if !err.is_resumable() => {
                        // The server has lost or invalidated the order, so place a new one immediately.
                        warn!(domain = %self.domain, %err, "cannot resume the open order: placing a new one");
                        if err.is_account_lost() {
                            reset_account(&context).await?;
                        }
                        open.challenge
                    }
                    outcome => return outcome,
                }
            }
            Action::Remove | Action::Wait(_) => unreachable!("attempts are for orders"),
        };
        let open = match place(&context, transport, managed, kind).await {
            Err(err) if err.is_account_lost() => {
                warn!(domain = %self.domain, %err, "a new account is made");
                reset_account(&context).await?;
                place(&context, transport, managed, kind).await?
            }
            placed => placed?,
        };
        info!(domain = %self.domain, order = open.url, challenge = %kind, "certificate is ordered");
        finish(&context, transport, &self.domain, &open).await
    }

    async fn record_success(
        &self,
        managed: CertificateRecord,
        issued: IssuedCertificate,
        settings: &Settings,
    ) -> Option<DateTime<Utc>> {
        self.orders.metrics.issued.inc();
        let not_after = issued.not_after;
        let issued = Some(issued);
        let updated_at = Utc::now();
        let managed = CertificateRecord { issued, renewal: None, order: None, failure: None, updated_at, ..managed };
        match self.lease.put(&managed).await {
            Ok(()) => {
                info!(domain = %self.domain, %not_after, "automatic certificate is issued");
                None
            }
            // The stored record still has the order; resuming it returns the same certificate.
            Err(err) => self.record_failure(managed, &err.into(), None, settings).await,
        }
    }

    /// Stores the failure and its retry time. Returns that time if the write fails.
    async fn record_failure(
        &self,
        managed: CertificateRecord,
        err: &OrderError,
        retry_after: Option<Duration>,
        settings: &Settings,
    ) -> Option<DateTime<Utc>> {
        self.orders.metrics.failures.inc();
        let now = Utc::now();
        let failure = next_failure(&managed, err.cause(retry_after), settings, now);
        let retry_at = failure.retry_at;
        warn!(domain = %self.domain, err = failure.last_error, %retry_at, "automatic certificate is not issued");
        let order = managed.order.clone().filter(|_| err.is_resumable());
        let managed = CertificateRecord { order, failure: Some(failure), updated_at: now, ..managed };
        let result = self.lease.put(&managed).await;
        let err = result.err()?;
        error!(domain = %self.domain, err = %OrderError::from(err), "cannot store the order's failure");
        Some(retry_at)
    }
}
