//! The events of the simulated routers. They all know the same routes and backends, so each event is encoded once.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, Bytes};
use flynn_types::router::{Backend, Route, StreamEvent, StreamEventKind};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::broadcast;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const BACKLOG: usize = 1 << 16;
const BATCH_EVENTS: usize = 256;

pub(super) struct Routers {
    /// The events that a new subscriber gets, by the id of their route or job.
    current: Mutex<BTreeMap<String, Bytes>>,
    live: broadcast::Sender<Bytes>,
}

impl Routers {
    pub(super) fn new() -> Self {
        Self { current: Mutex::default(), live: broadcast::Sender::new(BACKLOG) }
    }

    /// Adds the backend, and a route if its service has none yet.
    pub(super) fn add(&self, backend: &Backend) {
        let mut current = self.current.lock();
        current.entry(backend.service.clone()).or_insert_with_key(|service| {
            let route =
                Route { id: service.clone(), service: service.clone(), drain_backends: true, ..Route::default() };
            self.publish(&StreamEvent { route: Some(route), ..StreamEvent::new(StreamEventKind::Set) })
        });
        current.insert(backend.job_id.clone(), self.publish(&event(StreamEventKind::BackendUp, backend)));
    }

    pub(super) fn remove(&self, backend: &Backend) {
        self.current.lock().remove(&backend.job_id);
        self.publish(&event(StreamEventKind::BackendDown, backend));
        self.publish(&event(StreamEventKind::BackendDrained, backend));
    }

    fn publish(&self, event: &StreamEvent) -> Bytes {
        let bytes = Bytes::from(format!("data: {}\n\n", serde_json::json!(event)));
        let _ = self.live.send(bytes.clone()); // there may be no subscribers
        bytes
    }

    pub(super) fn subscribe(&self) -> Body {
        let current = self.current.lock();
        let live = stream::unfold(self.live.subscribe(), |mut live| async {
            let event = tokio::time::timeout(KEEP_ALIVE_INTERVAL, live.recv()).await;
            Some((event.unwrap_or(Ok(Bytes::from(":\n\n"))).ok()?, live))
        });

        let events = stream::iter(Vec::from_iter(current.values().cloned())).chain(live);
        Body::from_stream(events.ready_chunks(BATCH_EVENTS).map(|events| Ok::<_, Infallible>(events.concat())))
    }
}

fn event(kind: StreamEventKind, backend: &Backend) -> StreamEvent {
    StreamEvent { backend: Some(backend.clone()), ..StreamEvent::new(kind) }
}
