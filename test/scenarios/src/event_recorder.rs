//! Records the discovery events of a service.

use std::sync::Arc;
use std::time::Instant;

use flynn_types::discoverd::{Event, EventKind};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::{Node, runtime};

/// Watches a service through several hosts at once and records every event. Stops when dropped.
pub struct EventRecorder {
    events: Arc<Mutex<Vec<(Instant, String, Event)>>>,
    tasks: Vec<JoinHandle<()>>,
    started_at: Instant,
}

impl EventRecorder {
    pub fn of<'a>(service: &str, through: impl IntoIterator<Item = Node<'a>>) -> Self {
        let events = Arc::new(Mutex::new(Vec::new()));
        let watch = |node: Node<'_>| {
            let id = node.host.id();
            let events = Arc::clone(&events);
            let mut watch = node.discoverd().watch(service);
            runtime().spawn(async move {
                loop {
                    let event = watch.next().await;
                    let entry = (Instant::now(), id.clone(), event);
                    events.lock().push(entry);
                }
            })
        };
        let tasks = through.into_iter().map(watch).collect();
        Self { events, tasks, started_at: Instant::now() }
    }

    /// Every `down` so far, one line each.
    pub fn downs(&self) -> Vec<String> {
        self.lines(|event| event.kind == EventKind::Down)
    }

    /// The events that `filter` accepts, one line each.
    pub fn lines(&self, filter: impl Fn(&Event) -> bool) -> Vec<String> {
        let events = self.events.lock();
        let chosen = events.iter().filter(|(_, _, event)| filter(event));
        chosen
            .map(|(at, host, event)| {
                let addr = event.instance.as_ref().map_or("-", |instance| instance.addr.as_str());
                format!("after {:.1?} {host} reported {} of {addr}", at.duration_since(self.started_at), event.kind)
            })
            .collect()
    }
}

impl Drop for EventRecorder {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}
