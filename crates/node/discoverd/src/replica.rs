//! This node's copy of the registry, and its subscribers.
//!
//! One lock guards the registry and the list of subscribers together, so that a subscriber's replay and its live events
//! join without gap or overlap. Under it only memory is touched: events go into bounded queues with `try_send`, and a
//! subscriber whose queue is full is dropped with an error.

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use flynn_types::discoverd::{Event, EventKind, Instance, LeaderType, ServiceMeta};
use openraft::{LogId, StoredMembership};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{Notify, mpsc, watch};

use crate::consensus::Member;
use crate::registry::{Command, Registry, Reply};

/// The most live events queued per subscriber. A subscriber whose queue is full is disconnected.
pub const SUBSCRIBER_QUEUE: usize = 4096;
/// The approximate limit of queued bytes per subscriber.
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// No service has this name. Its subscribers learn which services have instances (`up`) and which no longer have any (`down`).
/// These events may repeat. They hold only the service's name, which every app may read.
pub(crate) const OCCUPANCY_TOPIC: &str = "";

/// A set of event kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventKinds(u8);

impl EventKinds {
    pub const UP: Self = Self(1);
    pub const UPDATE: Self = Self(2);
    pub const DOWN: Self = Self(4);
    pub const LEADER: Self = Self(8);
    pub const CURRENT: Self = Self(16);
    pub const SERVICE_META: Self = Self(32);
    pub const ALL: Self = Self(63);
    /// The kinds in the stream of a service's instances.
    pub const INSTANCES: Self = Self(7);

    fn of(kind: EventKind) -> Self {
        match kind {
            EventKind::Up => Self::UP,
            EventKind::Update => Self::UPDATE,
            EventKind::Down => Self::DOWN,
            EventKind::Leader => Self::LEADER,
            EventKind::Current => Self::CURRENT,
            EventKind::ServiceMeta => Self::SERVICE_META,
            EventKind::Unknown => Self(0),
        }
    }

    pub fn contains(self, kind: EventKind) -> bool {
        self.0 & Self::of(kind).0 != 0
    }
}

impl std::ops::BitOr for EventKinds {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// An event shared by all its subscribers, serialised at most once.
#[derive(Debug)]
pub struct SharedEvent {
    pub event: Event,
    frame: OnceLock<Bytes>,
}

impl SharedEvent {
    pub(crate) fn new(event: Event) -> Arc<Self> {
        Arc::new(Self { event, frame: OnceLock::new() })
    }

    /// Estimates the length of the frame.
    fn size(&self) -> usize {
        let meta = self.event.service_meta.as_ref().and_then(|m| m.data.as_ref()).map_or(0, |d| d.get().len());
        let values = |i: &Instance| i.meta.iter().map(|(k, v)| k.len() + v.len()).sum::<usize>();
        256 + meta + self.event.instance.as_ref().map_or(0, values)
    }

    /// Returns the event as a frame of a stream: `data: <compact JSON>\n\n`.
    pub fn frame(&self) -> Bytes {
        self.frame.get_or_init(|| frame(&self.event)).clone()
    }

    /// Returns the frame with the instance as one subscriber may see it.
    pub(crate) fn restricted_frame(&self, view: impl Fn(&str, &Instance) -> Instance) -> Bytes {
        let mut event = self.event.clone();
        event.instance = event.instance.map(|instance| view(&event.service, &instance));
        frame(&event)
    }
}

fn frame(event: &Event) -> Bytes {
    let mut text = b"data: ".to_vec();
    // cannot fail: string keys only
    let _ = serde_json::to_writer(&mut text, event);
    text.extend_from_slice(b"\n\n");
    text.into()
}

/// The replicated state with its position in the log.
#[derive(Debug, Default)]
pub(crate) struct ReplicatedState {
    pub(crate) registry: Registry,
    pub(crate) last_applied: Option<LogId<u64>>,
    pub(crate) membership: StoredMembership<u64, Member>,
}

#[derive(Debug)]
pub(crate) struct Replica {
    inner: RwLock<Inner>,
    applied: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Inner {
    state: ReplicatedState,
    subscribers: BTreeMap<String, Vec<Subscriber>>,
    closed: bool,
}

#[derive(Debug)]
struct Subscriber {
    kinds: EventKinds,
    queue: mpsc::Sender<Arc<SharedEvent>>,
    backlog: Arc<Backlog>,
}

/// Counts a subscriber's queued bytes, and signals an overflow to it and to its connection.
#[derive(Debug, Default)]
struct Backlog {
    overflowed: AtomicBool,
    queued_bytes: AtomicUsize,
    notify: Arc<Notify>,
}

/// Why a subscription ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubscriptionError {
    #[error("discoverd: channel send failed due to blocked receiver")]
    TooSlow,
    #[error("discoverd: shutting down")]
    Stopped,
}

/// The replay and then the live events of one service.
#[derive(Debug)]
pub struct Subscription {
    replay: VecDeque<Arc<SharedEvent>>,
    live: mpsc::Receiver<Arc<SharedEvent>>,
    backlog: Arc<Backlog>,
}

impl Subscription {
    /// Waits for the next event, in order. Cancel safe.
    pub async fn next(&mut self) -> Result<Arc<SharedEvent>, SubscriptionError> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    pub(crate) fn poll_next(
        &mut self,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Result<Arc<SharedEvent>, SubscriptionError>> {
        if let Some(event) = self.replay.pop_front() {
            return std::task::Poll::Ready(Ok(event));
        }
        let polled = self.live.poll_recv(context);
        if let std::task::Poll::Ready(Some(event)) = &polled {
            self.backlog.queued_bytes.fetch_sub(event.size(), Ordering::AcqRel);
        }
        polled.map(|event| event.ok_or_else(|| self.end_reason()))
    }

    fn end_reason(&self) -> SubscriptionError {
        if self.backlog.overflowed.load(Ordering::Acquire) {
            SubscriptionError::TooSlow
        } else {
            SubscriptionError::Stopped
        }
    }

    /// Returns the signal that fires when the queue overflows, even if the subscription is not polled.
    pub(crate) fn overflow_signal(&self) -> Arc<Notify> {
        self.backlog.notify.clone()
    }
}

impl Replica {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { inner: RwLock::default(), applied: watch::Sender::new(0) })
    }

    fn read(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write()
    }

    /// Reads the state under the lock: keep it short.
    pub(crate) fn with<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> T {
        read(&self.read().state)
    }

    /// Applies one log entry.
    pub(crate) fn apply(&self, at: LogId<u64>, change: Change) -> Option<Reply> {
        let mut inner = self.write();
        inner.state.last_applied = Some(at);
        let reply = match change {
            Change::Nothing => None,
            Change::Membership(membership) => {
                inner.state.membership = membership;
                None
            }
            Change::Command(command) => {
                let (reply, events) = inner.state.registry.apply(at.index, command);
                inner.publish(events);
                Some(reply)
            }
        };
        drop(inner);
        self.applied.send_replace(at.index);
        reply
    }

    /// Replaces the state by a later one; subscribers receive the difference.
    pub(crate) fn restore(&self, state: ReplicatedState) {
        let index = state.last_applied.map_or(0, |l| l.index);
        let mut inner = self.write();
        let events = inner.state.registry.events_to(&state.registry);
        inner.state = state;
        inner.publish(events);
        drop(inner);
        self.applied.send_replace(index);
    }

    /// Watches the index of the last applied entry.
    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    pub(crate) fn applied_index(&self) -> u64 {
        *self.applied.borrow()
    }

    /// Ends every subscription, now and later.
    pub(crate) fn close(&self) {
        let mut inner = self.write();
        inner.closed = true;
        inner.subscribers.clear();
    }

    /// Ends the current subscriptions.
    pub(crate) fn end_subscriptions(&self) {
        self.write().subscribers.clear();
    }

    fn subscribe(&self, service: &str, kinds: EventKinds) -> Subscription {
        let (queue, live) = mpsc::channel(SUBSCRIBER_QUEUE);
        let backlog = Arc::new(Backlog::default());
        let mut inner = self.write();
        let registry = &inner.state.registry;
        let replay = if service == OCCUPANCY_TOPIC { registry.replay_occupancy() } else { registry.replay(service) };
        if !inner.closed {
            let list = inner.subscribers.entry(service.to_owned()).or_default();
            list.retain(|s| !s.queue.is_closed());
            list.push(Subscriber { kinds, queue, backlog: backlog.clone() });
        }
        drop(inner);
        let mut replay: VecDeque<_> =
            replay.into_iter().filter(|e| kinds.contains(e.kind)).map(SharedEvent::new).collect();
        if kinds.contains(EventKind::Current) {
            let service = service.to_owned();
            replay.push_back(SharedEvent::new(Event {
                service,
                kind: EventKind::Current,
                instance: None,
                service_meta: None,
            }));
        }
        Subscription { replay, live, backlog }
    }
}

impl Inner {
    fn publish(&mut self, events: Vec<Event>) {
        for event in events {
            if matches!(event.kind, EventKind::Up | EventKind::Down)
                && let Some(list) = self.subscribers.get_mut(OCCUPANCY_TOPIC)
            {
                let occupancy = SharedEvent::new(self.state.registry.occupancy(&event.service));
                list.retain(|subscriber| subscriber.offer(&occupancy));
            }

            let Some(list) = self.subscribers.get_mut(&event.service) else { continue };
            let kind = event.kind;
            let published = SharedEvent::new(event);
            list.retain(|s| !kind_matches(s, kind) || s.offer(&published));
            if list.is_empty() {
                self.subscribers.remove(&published.event.service);
            }
        }
    }
}

fn kind_matches(subscriber: &Subscriber, kind: EventKind) -> bool {
    subscriber.kinds.contains(kind)
}

impl Subscriber {
    /// Queues an event. Returns false if the subscriber has left or its queue overflows.
    fn offer(&self, event: &Arc<SharedEvent>) -> bool {
        let size = event.size();
        // An empty queue accepts an event of any size.
        let waiting = self.backlog.queued_bytes.fetch_add(size, Ordering::AcqRel);
        if waiting == 0 || waiting + size <= MAX_QUEUED_BYTES {
            match self.queue.try_send(event.clone()) {
                Ok(()) => return true,
                Err(mpsc::error::TrySendError::Closed(_)) => return false,
                Err(mpsc::error::TrySendError::Full(_)) => {}
            }
        }
        self.backlog.overflowed.store(true, Ordering::Release);
        self.backlog.notify.notify_one();
        false
    }
}

/// The payload of one log entry.
pub(crate) enum Change {
    Nothing,
    Membership(StoredMembership<u64, Member>),
    Command(Command),
}

/// Reads this node's copy of the registry. Cheap to clone; results may be as stale as the replica.
#[derive(Clone, Debug)]
pub struct RegistryHandle {
    replica: Arc<Replica>,
}

impl RegistryHandle {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self { replica }
    }

    /// Returns the instances by ascending index; empty also for an unknown service.
    pub fn instances(&self, service: &str) -> Vec<Arc<Instance>> {
        self.replica.with(|s| s.registry.instances(service))
    }

    /// Returns the leader, if it is registered.
    pub fn leader(&self, service: &str) -> Option<Arc<Instance>> {
        self.replica.with(|s| s.registry.leader(service))
    }

    /// Returns the names in sorted order.
    pub fn service_names(&self) -> Vec<String> {
        self.replica.with(|s| s.registry.service_names())
    }

    pub fn meta(&self, service: &str) -> Option<ServiceMeta> {
        self.replica.with(|s| s.registry.meta(service))
    }

    /// Returns the index of [`Self::meta`] without copying the document.
    pub fn meta_index(&self, service: &str) -> Option<u64> {
        self.replica.with(|s| s.registry.meta_index(service))
    }

    pub fn leader_type(&self, service: &str) -> Option<LeaderType> {
        self.replica.with(|s| s.registry.leader_type(service))
    }

    /// Replays the current state, then streams live events. A subscriber that leaves [`SUBSCRIBER_QUEUE`] events or 16
    /// MiB unread is cut off.
    pub fn subscribe(&self, service: &str, kinds: EventKinds) -> Subscription {
        self.replica.subscribe(service, kinds)
    }

    /// Index of the last applied log entry.
    pub fn applied_index(&self) -> u64 {
        self.replica.applied_index()
    }

    /// Watches [`Self::applied_index`], which changes with every change of the registry.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.replica.applied()
    }

    /// False until this node has received the cluster's state once.
    pub fn has_synced(&self) -> bool {
        self.replica.with(|s| s.last_applied.is_some())
    }
}
