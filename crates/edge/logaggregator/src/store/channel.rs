//! The messages of one app.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Bound;
use std::sync::Arc;

use tokio::sync::watch;

use super::reading::Reading;
use super::{BATCH, BATCH_LEN, Batch, MESSAGES, ReadPosition};
use crate::message::Message;

/// What a message takes besides its bytes: its fields, its places in two orders, and what the allocator adds.
const OVERHEAD: usize = 200;
/// What a channel takes besides its messages.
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
    /// Bytes of messages, with what they take besides.
    bytes: usize,
    /// Tells followers how many messages have arrived.
    changed: Option<watch::Sender<u64>>,
    arrived: u64,
    /// Readers that are under way, by their number.
    pub(super) readers: BTreeMap<u64, Reading>,
    /// The app is gone: its last lines, which may still come, are of no interest.
    ended: bool,
}

impl Channel {
    pub(super) fn bytes(&self) -> usize {
        if self.messages.is_empty() && !self.ended { 0 } else { self.bytes + CHANNEL_OVERHEAD }
    }

    /// Neither messages nor readers, nor an end to be remembered.
    pub(super) fn is_idle(&self) -> bool {
        let followed = self.changed.as_ref().is_some_and(|changed| changed.receiver_count() > 0);
        self.messages.is_empty() && !self.ended && !followed && self.readers.is_empty()
    }

    /// Forgets everything, takes nothing any more, and lets followers go.
    pub(super) fn end(&mut self) {
        *self = Self { ended: true, ..Self::default() };
    }

    pub(super) fn watch(&mut self) -> watch::Receiver<u64> {
        let arrived = self.arrived;
        self.changed.get_or_insert_with(|| watch::channel(arrived).0).subscribe()
    }

    pub(super) fn tell(&self) {
        if let Some(changed) = &self.changed {
            changed.send_replace(self.arrived);
        }
    }

    /// Whether the message is new and young enough.
    pub(super) fn insert(&mut self, message: Message, arrival: u64) -> bool {
        let key = Key::of(&message);
        let full = self.messages.len() >= MESSAGES;
        let too_old = full && self.messages.first_key_value().is_some_and(|(oldest, _)| key < *oldest);
        if too_old {
            self.note_gone(&key, arrival, &message);
        }
        if self.ended || too_old || self.messages.contains_key(&key) {
            return false;
        }
        if full {
            self.remove_oldest();
        }
        self.bytes += size(&message);
        self.arrived += 1;
        self.messages.insert(key, BufferedMessage { message: Arc::new(message), arrival });
        self.arrivals.push_back((arrival, key));
        if self.arrivals.len() > MESSAGES {
            self.arrivals.pop_front();
        }
        true
    }

    /// Removes the oldest messages until at most this many bytes are left.
    pub(super) fn shrink(&mut self, bytes: usize) {
        while self.bytes() > bytes && self.remove_oldest() {}
        self.ended &= self.bytes() <= bytes;
        while self.arrivals.front().is_some_and(|(_, key)| !self.messages.contains_key(key)) {
            self.arrivals.pop_front();
        }
    }

    fn remove_oldest(&mut self) -> bool {
        let Some((key, kept)) = self.messages.pop_first() else { return false };
        self.bytes -= size(&kept.message);
        self.note_gone(&key, kept.arrival, &kept.message);
        true
    }

    fn note_gone(&mut self, key: &Key, arrival: u64, message: &Message) {
        self.readers.values_mut().for_each(|reading| reading.note_gone(key, arrival, message));
    }

    /// The place in front of the last `count` messages that match.
    pub(super) fn start_of_last(&self, count: usize, matches: impl Fn(&Message) -> bool) -> Bound<Key> {
        let matching = self.messages.iter().rev().filter(|(_, kept)| matches(&kept.message));
        let first = matching.take(count).last();
        // Without any, behind them all.
        let behind = || self.messages.last_key_value().map_or(Bound::Unbounded, |(key, _)| Bound::Excluded(*key));
        first.map_or_else(behind, |(key, _)| Bound::Included(*key))
    }

    /// The next messages in the order of time that arrived before `before`.
    pub(super) fn buffered(
        &self,
        after: Bound<Key>,
        before: u64,
        matches: impl Fn(&Message) -> bool,
    ) -> (Batch, ReadPosition) {
        let mut batch = BatchBuilder::default();
        for (key, kept) in self.messages.range((after, Bound::Unbounded)) {
            if kept.arrival >= before || !matches(&kept.message) {
                continue;
            }
            batch.push(&kept.message);
            if batch.is_full() {
                return (batch.messages, ReadPosition::Buffered { after: Bound::Excluded(*key), before });
            }
        }
        (batch.messages, ReadPosition::Live { from: before })
    }

    /// The next messages in the order of arrival, and where to go on when there may be more.
    pub(super) fn live(&self, from: u64, matches: impl Fn(&Message) -> bool) -> (Batch, Option<u64>) {
        let mut batch = BatchBuilder::default();
        let begin = self.arrivals.partition_point(|(arrival, _)| *arrival < from);
        for (arrival, key) in self.arrivals.range(begin..) {
            let Some(kept) = self.messages.get(key).filter(|kept| matches(&kept.message)) else { continue };
            batch.push(&kept.message);
            if batch.is_full() {
                return (batch.messages, Some(arrival + 1));
            }
        }
        (batch.messages, None)
    }
}

fn size(message: &Message) -> usize {
    message.raw().len() + OVERHEAD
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
        self.messages.len() >= BATCH || self.bytes >= BATCH_LEN
    }
}
