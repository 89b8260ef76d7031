//! The events of the simulated routers. They all know the same routes and backends, so each event is encoded once.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, Bytes};
use flynn_router_snapshot::{Opening, Snapshot};
use flynn_types::id::JobUuid;
use flynn_types::router::{Backend, Route, StreamEvent, StreamEventKind};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::broadcast;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const BACKLOG: usize = 1 << 16;
const BATCH_EVENTS: usize = 256;

pub(super) struct Routers {
    current: Mutex<Current>,
    live: broadcast::Sender<Bytes>,
}

#[derive(Default)]
struct Current {
    snapshot: Snapshot,
    /// Computed once for all routers, because real ones have cores of their own.
    digest: Option<String>,
}

impl Routers {
    pub(super) fn new() -> Self {
        Self { current: Mutex::default(), live: broadcast::Sender::new(BACKLOG) }
    }

    /// Adds the backend, and a route if its service has none yet.
    pub(super) fn add(&self, backend: &Backend) {
        let mut current = self.current.lock();
        current.digest = None;
        current.snapshot.jobs.extend(JobUuid::from_job_id(&backend.job_id));

        let service = &backend.service;
        if current.snapshot.routes.insert(service.clone(), service.clone()).is_none() {
            let route =
                Route { id: service.clone(), service: service.clone(), drain_backends: true, ..Route::default() };
            self.publish(&StreamEvent { route: Some(route), ..StreamEvent::new(StreamEventKind::Set) });
        }
        self.publish(&event(StreamEventKind::BackendUp, backend));
    }

    pub(super) fn remove(&self, backend: &Backend) {
        let mut current = self.current.lock();
        current.digest = None;
        if let Some(job) = JobUuid::from_job_id(&backend.job_id) {
            current.snapshot.jobs.remove(&job);
        }
        self.publish(&event(StreamEventKind::BackendDown, backend));
        self.publish(&event(StreamEventKind::BackendDrained, backend));
    }

    fn publish(&self, event: &StreamEvent) {
        let _ = self.live.send(encode(&json!(event))); // there may be no subscribers
    }

    pub(super) fn subscribe(&self, known_digest: &str) -> Body {
        let Current { snapshot, digest } = &mut *self.current.lock();
        let digest = digest.get_or_insert_with(|| snapshot.digest()).clone();
        let opening = Opening { snapshot: (digest != known_digest).then(|| snapshot.clone()), digest };

        let live = stream::unfold(self.live.subscribe(), |mut live| async {
            let event = tokio::time::timeout(KEEP_ALIVE_INTERVAL, live.recv()).await;
            Some((event.unwrap_or(Ok(Bytes::from(":\n\n"))).ok()?, live))
        });

        let events = stream::iter([encode(&json!(opening))]).chain(live);
        Body::from_stream(events.ready_chunks(BATCH_EVENTS).map(|events| Ok::<_, Infallible>(events.concat())))
    }
}

fn encode(item: &Value) -> Bytes {
    format!("data: {item}\n\n").into()
}

fn event(kind: StreamEventKind, backend: &Backend) -> StreamEvent {
    StreamEvent { backend: Some(backend.clone()), ..StreamEvent::new(kind) }
}
