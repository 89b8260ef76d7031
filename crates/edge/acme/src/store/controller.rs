//! A store at the cluster's controller, for routers that share nothing else.
//!
//! One task follows the events of any reachable controller and fetches the changes since its last revision, so all
//! routers see a change within milliseconds. Reads use only this cache and work without a controller. Writes are
//! retried for a while and carry the lease's term; the controller refuses writes of earlier terms, however late they
//! arrive.

mod disk_cache;
mod lease;
mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use flynn_controller_client::{Client, ClientError, Endpoint, Endpoints};
use flynn_tasks::Backoff;
use flynn_types::acme::{AcmeConfig, AcmeRecord, AcmeRecords};
use futures_util::StreamExt as _;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use self::disk_cache::DiskCache;
use self::lease::ControllerLease;
use super::{Contents, Lease, Store, StoreError};
use crate::challenge::Challenge;
use crate::domain::Domain;
use crate::record::CertificateRecord;
use crate::settings::LETS_ENCRYPT;
use crate::view::View;

/// A controller on an unreachable host never responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to poll without an event, because a database rollback produces none.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// Time for a challenge to reach all routers that are connected to a controller.
const PROPAGATION_DELAY: Duration = Duration::from_secs(1);

/// The records of the cluster's controller.
pub struct ControllerStore {
    shared: Arc<Shared>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

struct Shared {
    endpoints: Endpoints,
    cache: watch::Sender<RecordCache>,
    /// The change that was read last.
    read: watch::Sender<u64>,
}

/// The local copy of the controller's records.
#[derive(Clone, Debug, Default)]
struct RecordCache {
    domains: BTreeMap<Domain, Entry>,
    /// All changes up to this one are known.
    revision: i64,
    /// `None` until all records were read once.
    config: Option<AcmeConfig>,
    /// Counts changes here.
    changes: u64,
}

#[derive(Clone, Debug)]
struct Entry {
    revision: i64,
    managed: Arc<CertificateRecord>,
    challenge: Option<Arc<Challenge>>,
}

impl RecordCache {
    /// Applies a record unless a newer revision is cached. `directory` is the issuer of records that name none.
    fn apply(&mut self, record: &AcmeRecord, directory: &str) {
        let domain = match record.certificate.domain.parse::<Domain>() {
            Ok(domain) => domain,
            Err(err) => return debug!(%err, "skipping a certificate record with an invalid domain"),
        };
        if self.domains.get(&domain).is_some_and(|entry| entry.revision >= record.revision) {
            return;
        }
        if record.deleted {
            self.domains.remove(&domain);
        } else {
            let (managed, challenge) = record::read(record, &domain, directory);
            let entry = Entry { revision: record.revision, managed: Arc::new(managed), challenge };
            self.domains.insert(domain, entry);
        }
        self.changes += 1;
    }

    fn directory(&self) -> String {
        directory(self.config.as_ref())
    }

    /// Applies a page of records. Returns whether anything changed.
    fn advance(&mut self, page: &AcmeRecords, directory: &str) -> bool {
        let before = self.changes;
        page.records.iter().for_each(|record| self.apply(record, directory));
        let is_new = self.config.as_ref() != Some(&page.config);
        self.config = Some(page.config.clone());
        self.revision = self.revision.max(page.revision);
        is_new || before != self.changes
    }

    fn contents(&self) -> Contents {
        let each = || self.domains.iter();
        Contents {
            certificates: each().map(|(domain, entry)| (domain.clone(), Arc::clone(&entry.managed))).collect(),
            challenges: each().filter_map(|(domain, entry)| Some((domain.clone(), entry.challenge.clone()?))).collect(),
            // Each router knows all routes of the cluster, and so all domains.
            desired: BTreeSet::new(),
        }
    }
}

/// Returns the configured directory URL, or Let's Encrypt's by default.
pub fn directory(config: Option<&AcmeConfig>) -> String {
    let named = config.map(|config| config.directory_url.clone()).filter(|url| !url.is_empty());
    named.unwrap_or_else(|| LETS_ENCRYPT.to_owned())
}

impl ControllerStore {
    /// Starts following the records of these controllers. Certificates are cached in `dir`, if set, for a start while
    /// no controller is reachable.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or created.
    pub async fn start(endpoints: Endpoints, dir: Option<PathBuf>) -> Result<Self, StoreError> {
        let disk = match dir {
            Some(dir) => Some(DiskCache::open(dir).await?),
            None => None,
        };
        let domains = disk.iter().flat_map(DiskCache::records).map(|managed| {
            (managed.domain.clone(), Entry { revision: 0, managed: Arc::clone(managed), challenge: None })
        });
        let cache = watch::Sender::new(RecordCache { domains: domains.collect(), ..RecordCache::default() });
        let shared = Arc::new(Shared { endpoints, cache, read: watch::Sender::new(0) });
        let writer = disk_cache::write_updates(disk, shared.cache.subscribe());
        let tasks = [tokio::spawn(follow(Arc::clone(&shared))), tokio::spawn(writer)];
        Ok(Self { shared, _tasks: tasks.map(AbortOnDropHandle::new) })
    }

    /// Returns the currently cached certificates and challenges.
    pub fn view(&self) -> View {
        View::of(&self.shared.cache.borrow().contents())
    }

    /// Waits for a configuration that differs from `last`.
    pub async fn wait_for_config_change(&self, last: Option<&AcmeConfig>) -> AcmeConfig {
        let mut cache = self.shared.cache.subscribe();
        let other = cache.wait_for(|cache| cache.config.is_some() && cache.config.as_ref() != last).await;
        other.ok().and_then(|cache| cache.config.clone()).expect("the sender is ours")
    }
}

#[async_trait]
impl Store for ControllerStore {
    async fn ready(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.shared.cache.subscribe().wait_for(|cache| cache.config.is_some()).await;
    }

    async fn read(&self) -> Result<Contents, StoreError> {
        let cache = self.shared.cache.borrow();
        self.shared.read.send_replace(cache.changes);
        Ok(cache.contents())
    }

    async fn changed(&self) {
        let read = *self.shared.read.borrow();
        let _ = self.shared.cache.subscribe().wait_for(|cache| cache.changes != read).await;
    }

    async fn announce(&self, _: &BTreeSet<Domain>) -> Result<(), StoreError> {
        Ok(())
    }

    async fn try_acquire_lease(&self) -> Result<Option<Arc<dyn Lease>>, StoreError> {
        // No router acquires the lease while no controller is reachable.
        let acquired = tokio::time::timeout(REQUEST_TIMEOUT, ControllerLease::try_acquire(&self.shared)).await;
        match acquired.unwrap_or(Ok(None)) {
            Ok(lease) => Ok(lease.map(|lease| Arc::new(lease) as Arc<dyn Lease>)),
            Err(err) if err.is_retryable() => {
                debug!(%err, "cannot reach a controller to acquire the ACME lease");
                Ok(None)
            }
            Err(err) => Err(StoreError { what: "take the lease on orders".into(), source: Box::new(err) }),
        }
    }

    fn propagation(&self) -> Duration {
        PROPAGATION_DELAY
    }
}

/// Keeps the cache current, and reconnects after failures.
async fn follow(shared: Arc<Shared>) {
    let mut endpoints = shared.endpoints.clone();
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    let mut last = None;
    while let Some(endpoint) = Endpoint::choose(&mut endpoints, last.as_ref()).await {
        let client = endpoint.client();
        let mut watched = shared.endpoints.clone();
        let result = tokio::select! {
            result = shared.follow(&client, || backoff.reset()) => result,
            () = endpoint.wait_until_removed(&mut watched) => Ok(()),
        };
        match result {
            Ok(()) => debug!(url = endpoint.url, "the controller's certificate stream closed"),
            // The route source already warns about an unreachable controller.
            Err(err) if err.is_retryable() => debug!(%err, "cannot follow the controller's certificates"),
            Err(err) => warn!(%err, "cannot follow the controller's certificates"),
        }
        last = Some(endpoint);
        tokio::time::sleep(backoff.pause()).await;
    }
}

impl Shared {
    /// Follows one controller until its stream ends or a request fails.
    async fn follow(&self, client: &Client, mut on_progress: impl FnMut()) -> Result<(), ClientError> {
        // Subscribe before reading, so that no change is missed.
        let Ok(changes) = tokio::time::timeout(REQUEST_TIMEOUT, client.acme_changes()).await else { return Ok(()) };
        let mut changes = changes?;
        loop {
            let Ok(synced) = tokio::time::timeout(REQUEST_TIMEOUT, self.sync(client)).await else { return Ok(()) };
            synced?;
            on_progress();
            match tokio::time::timeout(RESYNC_INTERVAL, changes.next()).await {
                Ok(Some(change)) => change?,
                Ok(None) => return Ok(()),
                Err(_) => {}
            }
        }
    }

    /// Fetches and applies the changes since the cached revision.
    async fn sync(&self, client: &Client) -> Result<(), ClientError> {
        let (since, is_first) = {
            let cache = self.cache.borrow();
            (cache.revision, cache.config.is_none())
        };
        let mut page = client.acme_records(since).await?;
        let directory = directory(Some(&page.config));
        // Until the first record exists, every response is marked as a full list.
        if !page.restart || (since == 0 && !is_first && page.records.is_empty()) {
            loop {
                self.cache.send_if_modified(|cache| cache.advance(&page, &directory));
                if !page.more {
                    return Ok(());
                }
                page = client.acme_records(page.revision).await?;
            }
        }
        // A full list: keep the old cache until the last page has arrived.
        let mut all = RecordCache { config: Some(page.config.clone()), ..RecordCache::default() };
        loop {
            all.advance(&page, &directory);
            if !page.more {
                break;
            }
            page = client.acme_records(page.revision).await?;
        }
        self.cache.send_modify(|cache| {
            // Keep records that the lease wrote in the meantime, which are newer than the list. After a database
            // rollback, however, the newer records are the lost ones.
            if since == 0 {
                let newer = std::mem::take(&mut cache.domains).into_iter();
                all.domains.extend(newer.filter(|(_, entry)| entry.revision > all.revision));
            }
            all.changes = cache.changes + 1;
            *cache = all;
        });
        Ok(())
    }

    /// Applies the record that a write returned.
    fn apply_write(&self, record: &AcmeRecord) {
        self.cache.send_modify(|cache| cache.apply(record, &cache.directory()));
    }
}
