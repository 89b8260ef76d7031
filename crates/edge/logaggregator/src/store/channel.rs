//! The messages of one app.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Bound;
use std::sync::Arc;

use tokio::sync::watch;

use super::reader_state::ReaderState;
use super::{Batch, MAX_BATCH_BYTES, MAX_BATCH_MESSAGES, MAX_CHANNEL_MESSAGES, ReadPosition};
use crate::message::Message;

/// The memory of a message besides its bytes: its fields, its entries in two indexes, and allocator overhead.
const MESSAGE_OVERHEAD: usize = 200;
/// The memory of a channel besides its messages.
const CHANNEL_OVERHEAD: usize = 300;

/// Names a message within its channel, in the order of time. Messages of several hosts at the same microsecond have an
/// arbitrary order, those of one host that of their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    micros: i64,
    host: u64,
    seq: u64,
}

impl Key {
    fn of(message: &Message) -> Self {
        let mut hasher = DefaultHasher::new();
        message.host().hash(&mut hasher);
        Self { micros: message.micros, host: hasher.finish(), seq: message.seq }
    }
}

#[derive(Debug)]
struct BufferedMessage {
    message: Arc<Message>,
    arrival: u64,
}

#[derive(Debug, Default)]
pub(super) struct Channel {
    messages: BTreeMap<Key, BufferedMessage>,
    /// Keys by arrival, ascending; some may be gone from `messages`.
    arrivals: VecDeque<(u64, Key)>,
    /// The memory of all messages, including overhead.
    bytes: usize,
    /// Publishes the number of arrivals to followers.
    changed: Option<watch::Sender<u64>>,
    arrived: u64,
    /// Active readers by id.
    pub(super) readers: BTreeMap<u64, ReaderState>,
    /// The app was deleted, so late lines are discarded.
    closed: bool,
}

impl Channel {
    pub(super) fn bytes(&self) -> usize {
        if self.messages.is_empty() && !self.closed { 0 } else { self.bytes + CHANNEL_OVERHEAD }
    }

    /// Whether the channel can be removed: it has no messages and no readers, and is not marked as closed.
    pub(super) fn is_idle(&self) -> bool {
        let followed = self.changed.as_ref().is_some_and(|changed| changed.receiver_count() > 0);
        self.messages.is_empty() && !self.closed && !followed && self.readers.is_empty()
    }

    /// Drops all messages and readers, and refuses new messages.
    pub(super) fn close(&mut self) {
        *self = Self { closed: true, ..Self::default() };
    }

    pub(super) fn watch(&mut self) -> watch::Receiver<u64> {
        let arrived = self.arrived;
        self.changed.get_or_insert_with(|| watch::channel(arrived).0).subscribe()
    }

    pub(super) fn notify_followers(&self) {
        if let Some(changed) = &self.changed {
            changed.send_replace(self.arrived);
        }
    }

    /// Inserts a message. Returns false if it is a duplicate or too old, or the channel is closed.
    pub(super) fn insert(&mut self, message: Message, arrival: u64) -> bool {
        let key = Key::of(&message);
        let full = self.messages.len() >= MAX_CHANNEL_MESSAGES;
        let too_old = full && self.messages.first_key_value().is_some_and(|(oldest, _)| key < *oldest);
        if too_old {
            self.record_eviction(&key, arrival, &message);
        }
        if self.closed || too_old || self.messages.contains_key(&key) {
            return false;
        }
        if full {
            self.remove_oldest();
        }
        self.bytes += size(&message);
        self.arrived += 1;
        self.messages.insert(key, BufferedMessage { message: Arc::new(message), arrival });
        self.arrivals.push_back((arrival, key));
        if self.arrivals.len() > MAX_CHANNEL_MESSAGES {
            self.arrivals.pop_front();
        }
        true
    }

    /// Removes the oldest messages until at most this many bytes are left.
    pub(super) fn shrink(&mut self, bytes: usize) {
        while self.bytes() > bytes && self.remove_oldest() {}
        self.closed &= self.bytes() <= bytes;
        while self.arrivals.front().is_some_and(|(_, key)| !self.messages.contains_key(key)) {
            self.arrivals.pop_front();
        }
    }

    fn remove_oldest(&mut self) -> bool {
        let Some((key, entry)) = self.messages.pop_first() else { return false };
        self.bytes -= size(&entry.message);
        self.record_eviction(&key, entry.arrival, &entry.message);
        true
    }

    fn record_eviction(&mut self, key: &Key, arrival: u64, message: &Message) {
        self.readers.values_mut().for_each(|state| state.record_eviction(key, arrival, message));
    }

    /// Returns the position before the last `count` matching messages.
    pub(super) fn start_of_last(&self, count: usize, matches: impl Fn(&Message) -> bool) -> Bound<Key> {
        let matching = self.messages.iter().rev().filter(|(_, entry)| matches(&entry.message));
        let first = matching.take(count).last();
        // If none matches, start after the last message.
        let after_last = || self.messages.last_key_value().map_or(Bound::Unbounded, |(key, _)| Bound::Excluded(*key));
        first.map_or_else(after_last, |(key, _)| Bound::Included(*key))
    }

    /// Returns the next messages in the order of time that arrived before `before`.
    pub(super) fn buffered(
        &self,
        after: Bound<Key>,
        before: u64,
        matches: impl Fn(&Message) -> bool,
    ) -> (Batch, ReadPosition) {
        let mut batch = BatchBuilder::default();
        for (key, entry) in self.messages.range((after, Bound::Unbounded)) {
            if entry.arrival >= before || !matches(&entry.message) {
                continue;
            }
            batch.push(&entry.message);
            if batch.is_full() {
                return (batch.messages, ReadPosition::Buffered { after: Bound::Excluded(*key), before });
            }
        }
        (batch.messages, ReadPosition::Live { from: before })
    }

    /// Returns the next messages in arrival order, and the arrival to continue at if there may be more.
    pub(super) fn live(&self, from: u64, matches: impl Fn(&Message) -> bool) -> (Batch, Option<u64>) {
        let mut batch = BatchBuilder::default();
        let start = self.arrivals.partition_point(|(arrival, _)| *arrival < from);
        for (arrival, key) in self.arrivals.range(start..) {
            let Some(entry) = self.messages.get(key).filter(|entry| matches(&entry.message)) else { continue };
            batch.push(&entry.message);
            if batch.is_full() {
                return (batch.messages, Some(arrival + 1));
            }
        }
        (batch.messages, None)
    }
}

fn size(message: &Message) -> usize {
    message.raw().len() + MESSAGE_OVERHEAD
}

#[derive(Default)]
struct BatchBuilder {
    messages: Batch,
    bytes: usize,
}

impl BatchBuilder {
    fn push(&mut self, message: &Arc<Message>) {
        self.bytes += message.raw().len();
        self.messages.push(Arc::clone(message));
    }

    fn is_full(&self) -> bool {
        self.messages.len() >= MAX_BATCH_MESSAGES || self.bytes >= MAX_BATCH_BYTES
    }
}
