//! Watches the instances of many services, without a connection for the services that have none, such as those of sleeping apps.
//!
//! One shared stream says only which services have instances. Each of those services has its own [`Watch`], so a busy service
//! cannot fill the queue of another one. If the shared stream cannot be opened, every service has its own watch.
//!
//! **Invariant:** only a service's own watch adds or removes an instance.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use flynn_http_client::{Backoff, ClientError};
use flynn_types::discoverd::{Event, EventKind};
use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use crate::{Client, DiscoverdError, View, Watch};

/// Watches wait this long for the first replay of the shared stream, and then connect by themselves.
const FIRST_REPLAY_TIMEOUT: Duration = Duration::from_millis(250);
/// A server of an earlier release lacks the shared stream until it is updated.
const UNSUPPORTED_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Creates [`InstanceWatch`]es. The shared stream closes when the last clone and the last watch are dropped.
#[derive(Clone)]
pub struct InstanceWatcher {
    client: Client,
    index: Arc<Mutex<ServiceIndex>>,
    _stop: Arc<DropGuard>,
}

/// Like a [`Watch`], but it does not follow the service's metadata while the service has no instances.
pub struct InstanceWatch {
    watcher: InstanceWatcher,
    service: String,
    occupancy: watch::Receiver<Occupancy>,
    connection: Option<Box<Watch>>,
    has_sent_current: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Occupancy {
    #[default]
    AwaitingReplay,
    Empty,
    MayHaveInstances,
}

#[derive(Default)]
struct ServiceIndex {
    occupied: HashSet<String>,
    /// The occupancy of all services that are not in `occupied`.
    others: Occupancy,
    watches: HashMap<String, watch::Sender<Occupancy>>,
}

impl InstanceWatcher {
    /// Opens the shared stream in a task of the current runtime.
    pub fn start(client: Client) -> Self {
        let index = Arc::default();
        let stop = CancellationToken::new();
        tokio::spawn(stop.clone().run_until_cancelled_owned(maintain_index(client.clone(), Arc::clone(&index))));
        Self { client, index, _stop: Arc::new(stop.drop_guard()) }
    }

    /// Watches a service, which need not exist yet. The view is complete after the first `current` event.
    pub fn watch(&self, service: &str) -> InstanceWatch {
        InstanceWatch {
            watcher: self.clone(),
            service: service.to_owned(),
            occupancy: self.index.lock().subscribe(service),
            connection: None,
            has_sent_current: false,
        }
    }
}

impl InstanceWatch {
    /// Returns the service's state after the events returned so far.
    pub fn view(&self) -> &View {
        static EMPTY: View = View { instances: std::collections::BTreeMap::new(), leader: None, meta: None };
        self.connection.as_deref().map_or(&EMPTY, Watch::view)
    }

    /// Waits for the next event. Cancel safe.
    pub async fn next(&mut self) -> Event {
        loop {
            let occupancy = *self.occupancy.borrow_and_update();
            if occupancy == Occupancy::MayHaveInstances && self.connection.is_none() {
                self.connection = Some(Box::new(self.watcher.client.watch(&self.service)));
            }

            // Either stream may be ahead of the other, so both must show that the service is empty.
            if occupancy == Occupancy::Empty && self.view().instances.is_empty() {
                // The server does not announce the end of a leader that was appointed, or whose service was removed.
                if self.connection.take().is_some_and(|closed| closed.view().leader.is_some()) {
                    return self.empty_event(EventKind::Leader);
                }
                if !std::mem::replace(&mut self.has_sent_current, true) {
                    return self.empty_event(EventKind::Current);
                }
            }

            // The index keeps the sender for as long as this watch exists, so `changed` cannot fail.
            let Some(connection) = &mut self.connection else {
                let _ = self.occupancy.changed().await;
                continue;
            };
            tokio::select! {
                _ = self.occupancy.changed() => {}
                event = connection.next() => {
                    self.has_sent_current |= event.kind == EventKind::Current;
                    return event;
                }
            }
        }
    }

    fn empty_event(&self, kind: EventKind) -> Event {
        Event { service: self.service.clone(), kind, instance: None, service_meta: None }
    }
}

impl Drop for InstanceWatch {
    fn drop(&mut self) {
        let mut index = self.watcher.index.lock();
        if index.watches.get(&self.service).is_some_and(|sender| sender.receiver_count() == 1) {
            index.watches.remove(&self.service);
        }
    }
}

impl ServiceIndex {
    fn occupancy(&self, service: &str) -> Occupancy {
        if self.occupied.contains(service) { Occupancy::MayHaveInstances } else { self.others }
    }

    fn subscribe(&mut self, service: &str) -> watch::Receiver<Occupancy> {
        let occupancy = self.occupancy(service);
        self.watches.entry(service.to_owned()).or_insert_with(|| watch::Sender::new(occupancy)).subscribe()
    }

    fn replace(&mut self, occupied: HashSet<String>, others: Occupancy) {
        self.occupied = occupied;
        self.others = others;
        for (service, sender) in &self.watches {
            sender.send_replace(self.occupancy(service));
        }
    }

    /// Any service may get an instance while the shared stream is closed, so none is known to be empty until the next replay.
    fn await_replay(&mut self) {
        let occupied = std::mem::take(&mut self.occupied);
        self.replace(occupied, Occupancy::AwaitingReplay);
    }

    fn connect_all(&mut self) {
        if self.others != Occupancy::MayHaveInstances {
            self.replace(HashSet::new(), Occupancy::MayHaveInstances);
        }
    }

    fn apply(&mut self, event: &Event) {
        let has_changed = match event.kind {
            EventKind::Up => self.occupied.insert(event.service.clone()),
            EventKind::Down => self.occupied.remove(&event.service),
            _ => false,
        };
        if has_changed && let Some(sender) = self.watches.get(&event.service) {
            sender.send_replace(self.occupancy(&event.service));
        }
    }
}

async fn maintain_index(client: Client, index: Arc<Mutex<ServiceIndex>>) {
    let limit_first_wait = async {
        tokio::time::sleep(FIRST_REPLAY_TIMEOUT).await;
        let mut index = index.lock();
        if index.others == Occupancy::AwaitingReplay {
            index.connect_all();
        }
    };
    tokio::join!(follow_shared_stream(&client, &index), limit_first_wait);
}

async fn follow_shared_stream(client: &Client, index: &Mutex<ServiceIndex>) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    loop {
        match client.occupancy_events().await {
            Ok(mut events) => match read_replay(&mut events).await {
                Some(occupied) => {
                    backoff.reset();
                    index.lock().replace(occupied, Occupancy::Empty);
                    while let Some(Ok(event)) = events.next().await {
                        index.lock().apply(&event);
                    }
                    index.lock().await_replay();
                }
                None => index.lock().connect_all(),
            },
            Err(err) => {
                debug!(%err, "cannot follow which services have instances: watching each service");
                index.lock().connect_all();
                if matches!(err, DiscoverdError::Refused(_)) {
                    tokio::time::sleep(UNSUPPORTED_RETRY_DELAY).await;
                }
            }
        }
        tokio::time::sleep(backoff.pause()).await;
    }
}

/// Returns the services that have instances, or `None` if the stream breaks before the end of the replay.
async fn read_replay(events: &mut (impl Stream<Item = Result<Event, ClientError>> + Unpin)) -> Option<HashSet<String>> {
    let mut occupied = HashSet::new();
    loop {
        let event = events.next().await?.ok()?;
        if event.kind == EventKind::Current {
            return Some(occupied);
        }
        occupied.insert(event.service);
    }
}
