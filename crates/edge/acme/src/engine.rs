//! The reconciliation loop: reads the store, decides, and runs the resulting orders. It works equally well after losing
//! its in-memory state.

mod attempt;
mod renewal_check;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use flynn_telemetry::Metrics;
use flynn_types::error::with_causes;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{error, info, warn};

use self::attempt::{Attempt, Orders, Outcome, TaskResult};
use self::renewal_check::RenewalCheck;
use crate::domain::Domain;
use crate::metrics::AcmeMetrics;
use crate::plan::{Action, Coverage, coverage, next_action};
use crate::record::CertificateRecord;
use crate::settings::Settings;
use crate::store::{ANNOUNCE_INTERVAL, Contents, Lease, Store, StoreError};
use crate::view::View;

const STORE_RETRY_DELAY: Duration = Duration::from_secs(2);
/// How often a process tries to acquire a lease that another one holds.
const LEASE_RETRY_DELAY: Duration = Duration::from_secs(5);
/// A change of the system clock is noticed after at most this time.
const MAX_SLEEP_DURATION: Duration = Duration::from_secs(60);

/// The domains that routes name, as they are written there.
pub type Names = watch::Receiver<Arc<BTreeSet<Arc<str>>>>;

/// Follows the store, and orders missing certificates while it holds the lease.
pub struct Engine {
    stop: DropGuard,
    task: JoinHandle<()>,
    view: watch::Receiver<Arc<View>>,
}

/// The current settings, or `None` while ordering is disabled.
pub type SettingsUpdates = watch::Receiver<Option<Settings>>;

impl Engine {
    /// Starts the engine for the domains in `names`. Its view is `initial` until it has read the store.
    pub fn start(
        settings: SettingsUpdates,
        store: Arc<dyn Store>,
        initial: Arc<View>,
        names: Names,
        metrics: &Metrics,
    ) -> Self {
        let (view, receiver) = watch::channel(initial);
        let stop = CancellationToken::new();
        let this = Reconciler {
            settings,
            metrics: Arc::new(AcmeMetrics::new(metrics)),
            orders: None,
            store,
            names,
            view,
            desired: BTreeSet::new(),
            announced_at: None,
            lease: None,
            contents: Contents::default(),
            running: BTreeSet::new(),
            attempts: JoinSet::new(),
            not_before: BTreeMap::new(),
            is_checking_renewal: false,
            next_renewal_checks: BTreeMap::new(),
        };
        let task = tokio::spawn(this.run(stop.clone()));
        Self { stop: stop.drop_guard(), task, view: receiver }
    }

    /// Returns the certificates and challenges to serve, with updates.
    pub fn view(&self) -> watch::Receiver<Arc<View>> {
        self.view.clone()
    }

    /// Stops the engine. The next lease holder resumes open orders.
    pub async fn stop(self) {
        drop(self.stop);
        if self.task.await.is_err() {
            warn!("the ACME engine had already failed");
        }
    }
}

struct Reconciler {
    settings: SettingsUpdates,
    metrics: Arc<AcmeMetrics>,
    /// `None` while ordering is disabled.
    orders: Option<Arc<Orders>>,
    store: Arc<dyn Store>,
    names: Names,
    view: watch::Sender<Arc<View>>,
    /// The names that are valid for a certificate.
    desired: BTreeSet<Domain>,
    announced_at: Option<tokio::time::Instant>,
    lease: Option<Arc<dyn Lease>>,
    contents: Contents,
    running: BTreeSet<Domain>,
    attempts: JoinSet<TaskResult>,
    /// Retry times of failures that could not be stored.
    not_before: BTreeMap<Domain, DateTime<Utc>>,
    /// A renewal check is running. Only one runs at a time, so that orders do not wait.
    is_checking_renewal: bool,
    next_renewal_checks: BTreeMap<Domain, DateTime<Utc>>,
}

impl Reconciler {
    async fn run(mut self, stop: CancellationToken) {
        if stop.run_until_cancelled(self.store.ready()).await.is_none() {
            return;
        }
        self.apply_settings().await;
        self.apply_names();
        loop {
            // The store may be slow, and a round is safe to cancel and repeat.
            let Some(round) = stop.run_until_cancelled(self.reconcile()).await else { break };
            let sleep = match round {
                Ok(sleep) => sleep,
                Err(err) => {
                    error!(err = %with_causes(&err), "cannot access the certificate store: retrying");
                    tokio::select! {
                        () = stop.cancelled() => break,
                        () = tokio::time::sleep(STORE_RETRY_DELAY) => continue,
                    }
                }
            };
            let store = Arc::clone(&self.store);
            tokio::select! {
                () = stop.cancelled() => break,
                () = tokio::time::sleep(sleep) => {}
                () = store.changed() => {}
                changed = self.names.changed() => match changed {
                    Ok(()) => self.apply_names(),
                    Err(_) => break,
                },
                () = changed(&mut self.settings) => self.apply_settings().await,
                Some(result) = self.attempts.join_next() => self.apply_result(result),
            }
        }
        self.attempts.shutdown().await;
    }

    /// Applies new settings. Stops running orders; the next round resumes those that still apply.
    async fn apply_settings(&mut self) {
        let settings = self.settings.borrow_and_update().clone();
        self.stop_attempts().await;
        self.not_before.clear();
        self.next_renewal_checks.clear();
        self.lease = self.lease.take().filter(|_| settings.is_some());
        self.metrics.holds_lease.set(i64::from(self.lease.is_some()));
        let orders = |settings| Orders::new(settings, self.store.propagation(), Arc::clone(&self.metrics));
        self.orders = settings.map(|settings| Arc::new(orders(settings)));
    }

    async fn stop_attempts(&mut self) {
        self.attempts.shutdown().await;
        self.running.clear();
        self.is_checking_renewal = false;
    }

    fn apply_names(&mut self) {
        let names = Arc::clone(&self.names.borrow_and_update());
        self.desired.clear();
        for name in names.iter() {
            match name.parse() {
                Ok(domain) => drop(self.desired.insert(domain)),
                Err(err) => warn!(%err, "no certificate can be ordered for the domain of a route"),
            }
        }
        self.announced_at = None;
    }

    fn apply_result(&mut self, result: Result<TaskResult, tokio::task::JoinError>) {
        match result {
            Ok(TaskResult { domain, outcome }) => {
                self.running.remove(&domain);
                match outcome {
                    Outcome::RenewalChecked { again_at } => {
                        self.is_checking_renewal = false;
                        self.next_renewal_checks.insert(domain, again_at);
                    }
                    Outcome::Ordered { not_before } => {
                        // A new certificate has its own renewal window.
                        self.next_renewal_checks.remove(&domain);
                        match not_before {
                            Some(time) => drop(self.not_before.insert(domain, time)),
                            None => drop(self.not_before.remove(&domain)),
                        }
                    }
                }
            }
            Err(err) => {
                error!(%err, "an order ended in a panic");
                // The domain is unknown, so stop all orders and let the next round resume them.
                self.attempts.abort_all();
                self.attempts.detach_all();
                self.running.clear();
                self.is_checking_renewal = false;
            }
        }
    }

    /// Runs one round. Returns how long to sleep before the next.
    async fn reconcile(&mut self) -> Result<Duration, StoreError> {
        if self.announced_at.is_none_or(|time| time.elapsed() >= ANNOUNCE_INTERVAL) {
            self.store.announce(&self.desired).await?;
            self.announced_at = Some(tokio::time::Instant::now());
        }
        self.contents = self.store.read().await?;
        let view = View::of(&self.contents);
        self.view.send_if_modified(|current| {
            let is_changed = **current != view;
            if is_changed {
                *current = Arc::new(view);
            }
            is_changed
        });
        let is_uncovered = |domain: &&Domain| self.coverage(domain, Utc::now()) == Coverage::None;
        self.metrics.update(&self.contents, &self.desired.iter().filter(is_uncovered).cloned().collect());
        let Some(orders) = self.orders.clone() else { return Ok(MAX_SLEEP_DURATION) };
        self.ensure_lease().await?;
        match self.lease.clone() {
            Some(lease) => self.start_due_actions(&orders, &lease).await,
            None => Ok(LEASE_RETRY_DELAY),
        }
    }

    async fn ensure_lease(&mut self) -> Result<(), StoreError> {
        if self.lease.as_ref().is_some_and(|lease| !lease.is_held()) {
            warn!("the lease on automatic certificates is lost: another router may order now");
            self.stop_attempts().await;
            self.lease = None;
        }
        if self.lease.is_none() {
            self.lease = self.store.try_acquire_lease().await?;
            self.metrics.holds_lease.set(i64::from(self.lease.is_some()));
            if self.lease.is_some() {
                info!("this router orders automatic certificates");
                // Pick up the previous holder's last writes.
                self.contents = self.store.read().await?;
            }
        }
        Ok(())
    }

    /// Starts the due action of each domain. Returns the time until the next one is due.
    async fn start_due_actions(
        &mut self,
        orders: &Arc<Orders>,
        lease: &Arc<dyn Lease>,
    ) -> Result<Duration, StoreError> {
        let now = Utc::now();
        let mut sleep = MAX_SLEEP_DURATION;
        let desired: BTreeSet<Domain> = self.contents.desired.union(&self.desired).cloned().collect();
        let stored: BTreeSet<Domain> = self.contents.certificates.keys().cloned().collect();
        for domain in
            desired.union(&stored).filter(|domain| !self.running.contains(*domain)).cloned().collect::<Vec<_>>()
        {
            let coverage = if desired.contains(&domain) { self.coverage(&domain, now) } else { Coverage::None };
            if coverage == Coverage::Issued {
                self.forget_own_certificate(lease, &domain, now).await?;
            }
            if coverage != Coverage::None {
                continue;
            }

            let managed = self.contents.certificates.get(&domain);
            let mut action =
                next_action(managed.map(|managed| &**managed), desired.contains(&domain), &orders.settings, now);
            if let Some(time) = self.not_before.get(&domain).filter(|time| now < **time) {
                action = Action::Wait(*time);
            }
            match action {
                Action::Wait(until) => {
                    let check =
                        if desired.contains(&domain) { self.check_renewal(orders, lease, &domain, now) } else { None };
                    let next = check.map_or(until, |check| until.min(check));
                    sleep = sleep.min((next - now).to_std().unwrap_or_default());
                }
                Action::Remove => {
                    info!(%domain, "no route needs this automatic certificate any more");
                    lease.remove(&domain).await?;
                    self.not_before.remove(&domain);
                    self.next_renewal_checks.remove(&domain);
                }
                // At the concurrency limit: wait for an order to finish.
                _ if !self.has_room_for(&domain, orders.settings.timing.max_concurrent_orders) => {}
                action => {
                    let managed = managed.cloned();
                    let attempt =
                        Attempt { orders: Arc::clone(orders), lease: Arc::clone(lease), domain: domain.clone() };
                    self.attempts.spawn(attempt.run(managed, action));
                    self.running.insert(domain);
                }
            }
        }
        for domain in self.contents.challenges.keys().filter(|domain| !self.running.contains(*domain)) {
            lease.remove_challenge(domain).await?;
        }
        // Always sleep, or an immediate failure would make the loop spin.
        Ok(sleep.max(Duration::from_millis(20)))
    }

    /// The order of a wildcard may wait long for DNS, so wildcards leave half of the places to other names.
    fn has_room_for(&self, domain: &Domain, limit: usize) -> bool {
        let orders = self.running.len() - usize::from(self.is_checking_renewal);
        let wildcards = self.running.iter().filter(|running| running.is_wildcard()).count();
        orders < limit.max(1) && (!domain.is_wildcard() || wildcards < (limit / 2).max(1))
    }

    fn coverage(&self, domain: &Domain, now: DateTime<Utc>) -> Coverage {
        let is_desired =
            |wildcard: &Domain| self.desired.contains(wildcard) || self.contents.desired.contains(wildcard);
        match domain.covering_wildcard().filter(is_desired) {
            Some(wildcard) => coverage(self.contents.certificates.get(&wildcard).map(|record| &**record), now),
            None => Coverage::None,
        }
    }

    /// Empties the record of a name that a wildcard covers. Its certificate would otherwise end, and raise an alarm.
    async fn forget_own_certificate(
        &self,
        lease: &Arc<dyn Lease>,
        domain: &Domain,
        now: DateTime<Utc>,
    ) -> Result<(), StoreError> {
        let Some(record) = self.contents.certificates.get(domain) else { return Ok(()) };
        if record.issued.is_none() && record.order.is_none() && record.failure.is_none() {
            return Ok(());
        }

        let empty = CertificateRecord::new(domain.clone(), record.id.clone(), now);
        lease.put(&CertificateRecord { created_at: record.created_at, ..empty }).await
    }

    /// Starts a domain's renewal check if it is due. Returns the time of the next check if that is in the future.
    fn check_renewal(
        &mut self,
        orders: &Arc<Orders>,
        lease: &Arc<dyn Lease>,
        domain: &Domain,
        now: DateTime<Utc>,
    ) -> Option<DateTime<Utc>> {
        let managed = self.contents.certificates.get(domain)?;
        managed.issued.as_ref().filter(|issued| issued.directory == orders.settings.directory)?;
        let again_at = self.next_renewal_checks.get(domain).filter(|again_at| now < **again_at).copied();
        if again_at.is_none() && !self.is_checking_renewal {
            let check =
                RenewalCheck { orders: Arc::clone(orders), lease: Arc::clone(lease), managed: Arc::clone(managed) };
            self.attempts.spawn(check.run());
            self.running.insert(domain.clone());
            self.is_checking_renewal = true;
        }
        again_at
    }
}

/// Waits for a new value, or forever if the sender is dropped.
async fn changed<T>(watched: &mut watch::Receiver<T>) {
    if watched.changed().await.is_err() {
        std::future::pending().await
    }
}
