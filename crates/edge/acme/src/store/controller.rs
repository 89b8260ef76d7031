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
use flynn_http::Backoff;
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
use crate::managed::Managed;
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
    known: watch::Sender<RecordCache>,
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
    managed: Arc<Managed>,
    challenge: Option<Arc<Challenge>>,
}

impl RecordCache {
    /// Applies a record unless a newer revision is cached. `directory` is the issuer of records that name none.
    fn take(&mut self, record: &AcmeRecord, directory: &str) {
        let domain = match record.certificate.domain.parse::<Domain>() {
            Ok(domain) => domain,
            Err(err) => return debug!(%err, "a record of automatic certificates is left out"),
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
    fn advance(&mut self, answer: &AcmeRecords, directory: &str) -> bool {
        let before = self.changes;
        answer.records.iter().for_each(|record| self.take(record, directory));
        let is_new = self.config.as_ref() != Some(&answer.config);
        self.config = Some(answer.config.clone());
        self.revision = self.revision.max(answer.revision);
        is_new || before != self.changes
    }

    fn contents(&self) -> Contents {
        let each = || self.domains.iter();
        Contents {
            certificates: each().map(|(domain, entry)| (domain.clone(), Arc::clone(&entry.managed))).collect(),
            challenges: each().filter_map(|(domain, entry)| Some((domain.clone(), entry.challenge.clone()?))).collect(),
            // Each router knows all routes of the cluster, and so all domains.
            wanted: BTreeSet::new(),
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
    pub async fn start(endpoints: Endpoints, folder: Option<PathBuf>) -> Result<Self, StoreError> {
        let kept = match folder {
            Some(folder) => Some(DiskCache::open(folder).await?),
            None => None,
        };
        let domains = kept.iter().flat_map(DiskCache::known).map(|managed| {
            (managed.domain.clone(), Entry { revision: 0, managed: Arc::clone(managed), challenge: None })
        });
        let known = watch::Sender::new(RecordCache { domains: domains.collect(), ..RecordCache::default() });
        let shared = Arc::new(Shared { endpoints, known, read: watch::Sender::new(0) });
        let keeping = disk_cache::keep(kept, shared.known.subscribe());
        let tasks = [tokio::spawn(follow(Arc::clone(&shared))), tokio::spawn(keeping)];
        Ok(Self { shared, _tasks: tasks.map(AbortOnDropHandle::new) })
    }

    /// Returns the currently cached certificates and challenges.
    pub fn view(&self) -> View {
        View::of(&self.shared.known.borrow().contents())
    }

    /// Waits for a configuration that differs from `last`.
    pub async fn config_after(&self, last: Option<&AcmeConfig>) -> AcmeConfig {
        let mut known = self.shared.known.subscribe();
        let other = known.wait_for(|known| known.config.is_some() && known.config.as_ref() != last).await;
        other.ok().and_then(|known| known.config.clone()).expect("the sender is ours")
    }
}

#[async_trait]
impl Store for ControllerStore {
    async fn ready(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.shared.known.subscribe().wait_for(|known| known.config.is_some()).await;
    }

    async fn read(&self) -> Result<Contents, StoreError> {
        let known = self.shared.known.borrow();
        self.shared.read.send_replace(known.changes);
        Ok(known.contents())
    }

    async fn changed(&self) {
        let read = *self.shared.read.borrow();
        let _ = self.shared.known.subscribe().wait_for(|known| known.changes != read).await;
    }

    async fn want(&self, _: &BTreeSet<Domain>) -> Result<(), StoreError> {
        Ok(())
    }

    async fn lead(&self) -> Result<Option<Arc<dyn Lease>>, StoreError> {
        // No router acquires the lease while no controller is reachable.
        let taken = tokio::time::timeout(REQUEST_TIMEOUT, ControllerLease::take(&self.shared)).await;
        match taken.unwrap_or(Ok(None)) {
            Ok(lease) => Ok(lease.map(|lease| Arc::new(lease) as Arc<dyn Lease>)),
            Err(err) if err.is_retryable() => {
                debug!(%err, "no controller says who orders certificates");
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
        let (client, mut watched) = (endpoint.client(), shared.endpoints.clone());
        let ended = tokio::select! {
            ended = shared.follow(&client, || backoff.reset()) => ended,
            () = endpoint.gone(&mut watched) => Ok(()),
        };
        match ended {
            Ok(()) => debug!(url = endpoint.url, "a controller tells nothing more of automatic certificates"),
            // The route source already warns about an unreachable controller.
            Err(err) if err.is_retryable() => debug!(%err, "automatic certificates are not followed"),
            Err(err) => warn!(%err, "automatic certificates are not followed"),
        }
        last = Some(endpoint);
        tokio::time::sleep(backoff.pause()).await;
    }
}

impl Shared {
    /// Follows one controller until its stream ends or a request fails.
    async fn follow(&self, client: &Client, mut works: impl FnMut()) -> Result<(), ClientError> {
        // Subscribe before reading, so that no change is missed.
        let Ok(changes) = tokio::time::timeout(REQUEST_TIMEOUT, client.acme_changes()).await else { return Ok(()) };
        let mut changes = changes?;
        loop {
            let Ok(learnt) = tokio::time::timeout(REQUEST_TIMEOUT, self.learn(client)).await else { return Ok(()) };
            learnt?;
            works();
            match tokio::time::timeout(RESYNC_INTERVAL, changes.next()).await {
                Ok(Some(change)) => change?,
                Ok(None) => return Ok(()),
                Err(_) => {}
            }
        }
    }

    /// Fetches and applies the changes since the cached revision.
    async fn learn(&self, client: &Client) -> Result<(), ClientError> {
        let (asked, is_first) = {
            let known = self.known.borrow();
            (known.revision, known.config.is_none())
        };
        let mut page = client.acme_records(asked).await?;
        let directory = directory(Some(&page.config));
        // Until the first record exists, every response is marked as a full list.
        if !page.restart || (asked == 0 && !is_first && page.records.is_empty()) {
            loop {
                self.known.send_if_modified(|known| known.advance(&page, &directory));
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
        self.known.send_modify(|known| {
            // Keep records that the lease wrote in the meantime, which are newer than the list. After a database
            // rollback, however, the newer records are the lost ones.
            if asked == 0 {
                let newer = std::mem::take(&mut known.domains).into_iter();
                all.domains.extend(newer.filter(|(_, entry)| entry.revision > all.revision));
            }
            all.changes = known.changes + 1;
            *known = all;
        });
        Ok(())
    }

    /// Applies the record that a write returned.
    fn wrote(&self, record: &AcmeRecord) {
        self.known.send_modify(|known| known.take(record, &known.directory()));
    }
}
