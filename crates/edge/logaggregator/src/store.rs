//! All messages, by channel; one lock, held only to put in or take out a batch.

mod channel;
mod reading;

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use flynn_types::host::SinkCursor;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use self::channel::Channel;
pub(crate) use self::channel::Key;
pub(crate) use self::reading::Missing;
use self::reading::Reading;
use crate::message::Message;
use crate::query::{Begin, Query};

/// Most messages of one channel.
pub(crate) const MESSAGES: usize = 10_000;
/// Most hosts whose cursors are known; the one that was silent longest is forgotten first, and replays its files.
const HOSTS: usize = 10_000;
/// Most messages and bytes that are taken out at once.
pub(crate) const BATCH: usize = 500;
const BATCH_LEN: usize = 64 * 1024;
/// When memory is full, so much of it is freed at once, as a fraction: 1/8.
const FREED: usize = 8;

/// Messages with their places.
pub(crate) type Batch = Vec<Arc<Message>>;

/// Where a reader is in a channel.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadPosition {
    /// In the order of time, among those that had arrived before a certain arrival.
    Buffered { after: Bound<Key>, before: u64 },
    /// In the order of arrival, from a certain one on.
    Live { from: u64 },
}

/// What a reader gets at once.
#[derive(Debug, Default)]
pub(crate) struct ReadBatch {
    /// What was gone in front of the messages.
    pub(crate) missing: Option<Missing>,
    pub(crate) messages: Batch,
    /// All that was there at the reader's begin has been read.
    pub(crate) is_live: bool,
}

#[derive(Debug)]
pub(crate) struct Store {
    inner: Mutex<Inner>,
    /// Most bytes of all messages together.
    memory_bytes: usize,
}

#[derive(Debug, Default)]
struct Inner {
    channels: HashMap<Arc<str>, Channel>,
    /// The last message of each host.
    cursors: BTreeMap<String, SinkCursor>,
    bytes: usize,
    /// Messages that ever arrived.
    arrivals: u64,
    /// Number of the last reader.
    readers: u64,
}

impl Store {
    pub(crate) fn new(memory_bytes: usize) -> Self {
        Self { inner: Mutex::default(), memory_bytes }
    }

    /// Takes messages in. Those that are known already, or older than all of a full channel, change nothing.
    pub(crate) fn insert(&self, messages: Vec<Message>) {
        let mut inner = self.lock();
        let mut changed: Vec<Arc<str>> = Vec::new();
        for message in messages {
            inner.note_cursor(&message);
            if let Some(channel) = inner.insert(message)
                && changed.last() != Some(&channel)
            {
                changed.push(channel);
            }
        }
        if inner.bytes > self.memory_bytes {
            inner.shrink(self.memory_bytes - self.memory_bytes / FREED);
        }
        for name in changed {
            if let Some(channel) = inner.channels.get(&name) {
                channel.tell();
            }
        }
    }

    /// Forgets everything.
    pub(crate) fn clear(&self) {
        let mut inner = self.lock();
        inner.shrink(0);
        inner.cursors.clear();
    }

    /// Forgets a channel for good. Its followers have reached the end.
    pub(crate) fn end(&self, channel: &str) {
        let mut inner = self.lock();
        let channel = inner.channels.entry(channel.into()).or_default();
        let before = channel.bytes();
        channel.end();
        let after = channel.bytes();
        inner.bytes = inner.bytes + after - before;
    }

    /// The last message of each host.
    pub(crate) fn cursors(&self) -> BTreeMap<String, SinkCursor> {
        self.lock().cursors.clone()
    }

    /// Names of all channels, and how many messages have arrived in all of them.
    pub(crate) fn channels(&self) -> (Vec<Arc<str>>, u64) {
        let inner = self.lock();
        (inner.channels.keys().cloned().collect(), inner.arrivals)
    }

    /// The place in front of the last `count` messages that match, or of all.
    #[cfg(test)]
    fn begin(&self, channel: &str, count: Option<usize>, matches: impl Fn(&Message) -> bool) -> ReadPosition {
        self.lock().begin(channel, count, matches)
    }

    /// The next messages that match, and the place behind them. An empty batch with a live place is the end for now.
    pub(crate) fn take(
        &self,
        channel: &str,
        place: ReadPosition,
        matches: impl Fn(&Message) -> bool,
    ) -> (Batch, ReadPosition) {
        self.lock().take(channel, place, matches)
    }

    /// Begins to read a channel, also one that does not exist yet. The caller calls [`Store::leave`].
    pub(crate) fn enter(&self, channel: &str, query: &Query) -> u64 {
        let mut inner = self.lock();
        let count = match query.begin {
            Begin::All => None,
            Begin::Last(count) => Some(count),
        };
        let place = inner.begin(channel, count, |message| query.filter.matches(message));
        inner.readers += 1;
        let number = inner.readers;
        let reading =
            Reading { filter: query.filter.clone(), follow: query.follow, place, missing: Missing::default() };
        inner.channels.entry(channel.into()).or_default().readers.insert(number, reading);
        number
    }

    /// The next messages for a reader; `None` when the channel has ended.
    pub(crate) fn next(&self, channel: &str, reader: u64) -> Option<ReadBatch> {
        let mut inner = self.lock();
        let mut reading = inner.channels.get_mut(channel)?.readers.remove(&reader)?;
        let (messages, place) = inner.take(channel, reading.place, |message| reading.filter.matches(message));
        reading.place = place;
        let missing = Some(std::mem::take(&mut reading.missing)).filter(|missing| missing.messages > 0);
        inner.channels.get_mut(channel)?.readers.insert(reader, reading);
        Some(ReadBatch { missing, messages, is_live: matches!(place, ReadPosition::Live { .. }) })
    }

    /// Tells of arrivals in a channel from now on, also when it is empty still. The caller calls [`Store::leave`].
    pub(crate) fn watch(&self, channel: &str) -> watch::Receiver<u64> {
        let mut inner = self.lock();
        inner.channels.entry(channel.into()).or_default().watch()
    }

    /// A reader that came with [`Store::enter`] goes, and has dropped what [`Store::watch`] gave it.
    pub(crate) fn leave(&self, channel: &str, reader: u64) {
        let mut inner = self.lock();
        let Some(left) = inner.channels.get_mut(channel) else { return };
        left.readers.remove(&reader);
        if left.is_idle() {
            inner.channels.remove(channel);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    #[cfg(test)]
    fn bytes(&self) -> usize {
        self.lock().bytes
    }
}

impl Inner {
    fn begin(&self, channel: &str, count: Option<usize>, matches: impl Fn(&Message) -> bool) -> ReadPosition {
        let before = self.arrivals;
        let after = match (self.channels.get(channel), count) {
            (None, _) | (_, Some(0)) => return ReadPosition::Live { from: before },
            (Some(_), None) => Bound::Unbounded,
            (Some(channel), Some(count)) => channel.start_of_last(count, matches),
        };
        ReadPosition::Buffered { after, before }
    }

    fn take(&self, channel: &str, place: ReadPosition, matches: impl Fn(&Message) -> bool) -> (Batch, ReadPosition) {
        let live = ReadPosition::Live { from: self.arrivals };
        match (self.channels.get(channel), place) {
            (None, ReadPosition::Buffered { before, .. }) => (Vec::new(), ReadPosition::Live { from: before }),
            (None, ReadPosition::Live { .. }) => (Vec::new(), live),
            (Some(channel), ReadPosition::Buffered { after, before }) => channel.buffered(after, before, matches),
            (Some(channel), ReadPosition::Live { from }) => {
                let (batch, from) = channel.live(from, matches);
                (batch, from.map_or(live, |from| ReadPosition::Live { from }))
            }
        }
    }

    /// Returns the channel when it has changed.
    fn insert(&mut self, message: Message) -> Option<Arc<str>> {
        let name = match self.channels.get_key_value(message.app()) {
            Some((name, _)) => Arc::clone(name),
            None => Arc::from(message.app()),
        };
        let channel = self.channels.entry(Arc::clone(&name)).or_default();
        let before = channel.bytes();
        let inserted = channel.insert(message, self.arrivals);
        self.bytes = self.bytes + channel.bytes() - before;
        if !inserted {
            return None;
        }
        self.arrivals += 1;
        Some(name)
    }

    fn note_cursor(&mut self, message: &Message) {
        let cursor = SinkCursor { time: message.time(), seq: message.seq };
        match self.cursors.get_mut(message.host()) {
            Some(known) => *known = cursor.max(*known),
            None => {
                if self.cursors.len() >= HOSTS
                    && let Some(oldest) = self.cursors.iter().min_by_key(|(_, cursor)| **cursor)
                {
                    let oldest = oldest.0.clone();
                    self.cursors.remove(&oldest);
                }
                self.cursors.insert(message.host().to_owned(), cursor);
            }
        }
    }

    /// Frees memory: the largest channels lose their oldest messages, until all together have at most `target` bytes.
    fn shrink(&mut self, target: usize) {
        let mut sizes: Vec<usize> = self.channels.values().map(Channel::bytes).collect();
        let level = level(&mut sizes, target);
        for channel in self.channels.values_mut() {
            if self.bytes <= target {
                break;
            }
            let before = channel.bytes();
            channel.shrink(level);
            self.bytes -= before - channel.bytes();
        }
        self.channels.retain(|_, channel| !channel.is_idle());
    }
}

/// To which size all channels above it are cut, so that together they have at most `target`.
fn level(sizes: &mut [usize], target: usize) -> usize {
    sizes.sort_unstable();
    let mut rest = target;
    for (at, size) in sizes.iter().enumerate() {
        let share = rest / (sizes.len() - at);
        if *size > share {
            return share;
        }
        rest -= size;
    }
    usize::MAX
}

#[cfg(test)]
mod tests;
