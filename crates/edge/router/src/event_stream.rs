//! The ordered stream of route and backend events that the scheduler subscribes to.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use flynn_router_snapshot::Snapshot;
use flynn_types::id::JobUuid;
use flynn_types::router::{Route, StreamEvent, StreamEventKind};
use futures_util::{Stream, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::task::TaskTracker;

use crate::backend::health::Backend;
use crate::predecessor_requests::PredecessorRequests;
use crate::service_backends::Members;

/// How many events a subscriber may lag. A slower one is disconnected and has to subscribe again.
const BACKLOG: usize = 4096;
/// Time for requests that chose a backend just as it was removed to add themselves to its load.
const SETTLE_DELAY: Duration = Duration::from_millis(20);

/// Publishes events of services whose routes drain their backends.
pub(crate) struct Events {
    state: Mutex<State>,
    live: broadcast::Sender<StreamEvent>,
    drains: TaskTracker,
    /// Set before the router serves.
    predecessor: OnceLock<Arc<PredecessorRequests>>,
}

#[derive(Default)]
struct State {
    /// Routes that drain their backends, by id.
    routes: BTreeMap<String, Route>,
    /// Backends that are up, by service and address.
    up: BTreeMap<Arc<str>, BTreeMap<SocketAddr, Arc<Backend>>>,
}

impl Events {
    pub(crate) fn new() -> Arc<Self> {
        let (live, _) = broadcast::channel(BACKLOG);
        Arc::new(Self { state: Mutex::default(), live, drains: TaskTracker::new(), predecessor: OnceLock::new() })
    }

    /// From now on, a backend counts as drained only after the predecessor has released it too.
    pub(crate) fn set_predecessor(&self, predecessor: Arc<PredecessorRequests>) {
        let _ = self.predecessor.set(predecessor); // there is one at most
    }

    /// Streams the names of backends that this process drains from now on.
    pub(crate) fn drained(&self) -> impl Stream<Item = String> + Send + use<> {
        futures_util::stream::unfold(self.live.subscribe(), |mut live| async move {
            loop {
                match live.recv().await {
                    Ok(StreamEvent { event: StreamEventKind::BackendDrained, backend: Some(backend), .. }) => {
                        return Some((name(&backend.addr, &backend.job_id), live));
                    }
                    // Missed backends are released when this process exits.
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return None,
                }
            }
        })
    }

    /// A route is new or changed.
    pub(crate) fn route_set(&self, route: &Route) {
        let route = route.clone().without_key();
        let mut state = self.state();
        if route.drain_backends {
            state.routes.insert(route.id.clone(), route.clone());
        } else {
            state.routes.remove(&route.id);
        }
        self.publish(StreamEvent { route: Some(route), ..StreamEvent::new(StreamEventKind::Set) });
    }

    /// A route was removed.
    pub(crate) fn route_removed(&self, route: &Route) {
        self.state().routes.remove(&route.id);
        let route = route.clone().without_key();
        self.publish(StreamEvent { route: Some(route), ..StreamEvent::new(StreamEventKind::Remove) });
    }

    /// Sets a service's backends and publishes the differences. Pass `None` if no route drains them.
    pub(crate) fn set_backends(self: &Arc<Self>, service: &Arc<str>, members: Option<&Members>) {
        let current: BTreeMap<SocketAddr, &Arc<Backend>> = members
            .into_iter()
            .flat_map(|members| &members.backends)
            .map(|backend| (backend.address, backend))
            .collect();
        let mut state = self.state();
        let up = match state.up.entry(Arc::clone(service)) {
            Entry::Vacant(_) if current.is_empty() => return,
            entry => entry.or_default(),
        };
        let removed: Vec<_> = up
            .values()
            .filter(|existing| current.get(&existing.address).is_none_or(|new| new.id != existing.id))
            .cloned()
            .collect();
        for backend in removed {
            up.remove(&backend.address);
            self.publish(event(StreamEventKind::BackendDown, service, &backend));
            self.publish_when_drained(Arc::clone(service), backend);
        }
        for (address, backend) in current {
            if let Entry::Vacant(new) = up.entry(address) {
                new.insert(Arc::clone(backend));
                self.publish(event(StreamEventKind::BackendUp, service, backend));
            }
        }
        if up.is_empty() {
            state.up.remove(service);
        }
    }

    fn publish_when_drained(self: &Arc<Self>, service: Arc<str>, backend: Arc<Backend>) {
        let events = Arc::clone(self);
        self.drains.spawn(async move {
            tokio::time::sleep(SETTLE_DELAY).await;
            backend.wait_until_drained().await;
            if let Some(predecessor) = events.predecessor.get() {
                predecessor.wait_until_released(&name(&backend.address.to_string(), &backend.instance.job_id)).await;
            }
            events.publish(event(StreamEventKind::BackendDrained, &service, &backend));
        });
    }

    /// Streams the current state, then live events. The stream ends if the subscriber lags.
    pub(crate) fn subscribe(&self) -> impl Stream<Item = StreamEvent> + Send + use<> {
        // Subscribe and copy under one lock, so that no event is missed or duplicated.
        let state = self.state();
        let receiver = self.live.subscribe();
        let routes = state
            .routes
            .values()
            .map(|route| StreamEvent { route: Some(route.clone()), ..StreamEvent::new(StreamEventKind::Set) });
        let backends = state.up.iter().flat_map(|(service, backends)| {
            backends.values().map(|backend| event(StreamEventKind::BackendUp, service, backend))
        });
        let replay: Vec<_> = routes.chain(backends).collect();
        drop(state);
        futures_util::stream::iter(replay).chain(until_lagged(receiver))
    }

    /// Like [`Self::subscribe`], but returns the current state as a snapshot.
    pub(crate) fn subscribe_from_snapshot(&self) -> (Snapshot, impl Stream<Item = StreamEvent> + Send + use<>) {
        let state = self.state();
        let backends = state.up.values().flat_map(BTreeMap::values);
        let snapshot = Snapshot {
            routes: state.routes.iter().map(|(id, route)| (id.clone(), route.service.clone())).collect(),
            jobs: backends.filter_map(|backend| JobUuid::from_job_id(&backend.instance.job_id)).collect(),
        };
        (snapshot, until_lagged(self.live.subscribe()))
    }

    fn publish(&self, event: StreamEvent) {
        // Having no subscribers is fine: a later one starts with the current state.
        let _ = self.live.send(event);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn until_lagged(receiver: broadcast::Receiver<StreamEvent>) -> impl Stream<Item = StreamEvent> + Send {
    futures_util::stream::unfold(receiver, |mut receiver| async { Some((receiver.recv().await.ok()?, receiver)) })
}

/// Identifies a backend across processes. A job keeps its address for as long as it runs.
fn name(address: &str, job_id: &str) -> String {
    format!("{address} {job_id}")
}

fn event(kind: StreamEventKind, service: &str, backend: &Backend) -> StreamEvent {
    let backend = flynn_types::router::Backend {
        service: service.to_owned(),
        addr: backend.address.to_string(),
        app: backend.instance.app.to_string(),
        job_id: backend.instance.job_id.to_string(),
    };
    StreamEvent { backend: Some(backend), ..StreamEvent::new(kind) }
}
