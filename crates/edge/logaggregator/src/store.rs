//! All messages, by channel. The single lock is held only to insert or read one batch.

mod channel;
mod reader_state;

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use flynn_types::host::SinkCursor;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use self::channel::Channel;
pub(crate) use self::channel::Key;
pub(crate) use self::reader_state::Gap;
use self::reader_state::ReaderState;
use crate::message::{Message, Stream};
use crate::query::{History, Query};

pub(crate) const MAX_CHANNEL_MESSAGES: usize = 10_000;
/// The most hosts with a cursor. The host that was silent longest is evicted first, and then replays its files.
const MAX_HOSTS: usize = 10_000;
pub(crate) const MAX_BATCH_MESSAGES: usize = 500;
const MAX_BATCH_BYTES: usize = 64 * 1024;
/// At the memory limit, one eighth of it is freed at once.
const EVICTION_DIVISOR: usize = 8;

pub(crate) type Batch = Vec<Arc<Message>>;

/// Where a reader is in a channel.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadPosition {
    /// Reading in time order, among the messages whose arrival number is below `before`.
    Buffered { after: Bound<Key>, before: u64 },
    /// Reading in arrival order, from the arrival number `from`.
    Live { from: u64 },
}

/// The result of one read.
#[derive(Debug, Default)]
pub(crate) struct ReadBatch {
    /// The messages that were evicted before these could be read.
    pub(crate) missing: Option<Gap>,
    pub(crate) messages: Batch,
    /// Whether all messages that were buffered when the reader started have been read.
    pub(crate) is_live: bool,
}

#[derive(Debug)]
pub(crate) struct Store {
    inner: Mutex<Inner>,
    /// The limit for all messages together.
    memory_bytes: usize,
}

#[derive(Debug, Default)]
struct Inner {
    channels: HashMap<Arc<str>, Channel>,
    /// Returns the cursor of each host.
    cursors: BTreeMap<String, SinkCursor>,
    bytes: usize,
    /// The number of messages ever inserted.
    arrivals: u64,
    /// The id of the newest reader.
    last_reader_id: u64,
}

impl Store {
    pub(crate) fn new(memory_bytes: usize) -> Self {
        Self { inner: Mutex::default(), memory_bytes }
    }

    /// Inserts messages. Ignores duplicates, and messages older than all those of a full channel.
    pub(crate) fn insert(&self, messages: Vec<Message>) {
        let mut inner = self.lock();
        let mut changed: Vec<Arc<str>> = Vec::new();
        for message in messages {
            if message.stream != Stream::Platform {
                inner.advance_cursor(&message);
            }
            if let Some(channel) = inner.insert(message)
                && changed.last() != Some(&channel)
            {
                changed.push(channel);
            }
        }
        if inner.bytes > self.memory_bytes {
            inner.shrink(self.memory_bytes - self.memory_bytes / EVICTION_DIVISOR);
        }
        for name in changed {
            if let Some(channel) = inner.channels.get(&name) {
                channel.notify_followers();
            }
        }
    }

    /// Removes all messages and cursors.
    pub(crate) fn clear(&self) {
        let mut inner = self.lock();
        inner.shrink(0);
        inner.cursors.clear();
    }

    /// Drops a channel's messages, refuses new ones, and ends its followers.
    pub(crate) fn close(&self, channel: &str) {
        let mut inner = self.lock();
        let channel = inner.channels.entry(channel.into()).or_default();
        let before = channel.bytes();
        channel.close();
        let after = channel.bytes();
        inner.bytes = inner.bytes + after - before;
    }

    /// The last message of each host.
    pub(crate) fn cursors(&self) -> BTreeMap<String, SinkCursor> {
        self.lock().cursors.clone()
    }

    /// Returns the names of all channels, and how many messages have arrived in all of them.
    pub(crate) fn channels(&self) -> (Vec<Arc<str>>, u64) {
        let inner = self.lock();
        (inner.channels.keys().cloned().collect(), inner.arrivals)
    }

    /// Returns the position before the last `count` matching messages, or before all.
    #[cfg(test)]
    fn start_position(&self, channel: &str, count: Option<usize>, matches: impl Fn(&Message) -> bool) -> ReadPosition {
        self.lock().start_position(channel, count, matches)
    }

    /// Returns the next matching messages and the position after them. An empty batch at a live position means that the
    /// reader has caught up.
    pub(crate) fn read(
        &self,
        channel: &str,
        position: ReadPosition,
        matches: impl Fn(&Message) -> bool,
    ) -> (Batch, ReadPosition) {
        self.lock().read(channel, position, matches)
    }

    /// Registers a reader and returns its id. The channel need not exist yet. The caller must call
    /// [`Store::remove_reader`].
    pub(crate) fn add_reader(&self, channel: &str, query: &Query) -> u64 {
        let mut inner = self.lock();
        let count = match query.history {
            History::All => None,
            History::Last(count) => Some(count),
        };
        let position = inner.start_position(channel, count, |message| query.filter.matches(message));
        inner.last_reader_id += 1;
        let id = inner.last_reader_id;
        let state =
            ReaderState { filter: query.filter.clone(), follow: query.follow, position, missing: Gap::default() };
        inner.channels.entry(channel.into()).or_default().readers.insert(id, state);
        id
    }

    /// Returns a reader's next messages, or `None` if the channel was closed.
    pub(crate) fn next(&self, channel: &str, reader: u64) -> Option<ReadBatch> {
        let mut inner = self.lock();
        let mut state = inner.channels.get_mut(channel)?.readers.remove(&reader)?;
        let (messages, position) = inner.read(channel, state.position, |message| state.filter.matches(message));
        state.position = position;
        let missing = Some(std::mem::take(&mut state.missing)).filter(|missing| missing.messages > 0);
        inner.channels.get_mut(channel)?.readers.insert(reader, state);
        Some(ReadBatch { missing, messages, is_live: matches!(position, ReadPosition::Live { .. }) })
    }

    /// Watches the number of arrivals in a channel, which need not exist yet. The caller must call
    /// [`Store::remove_reader`].
    pub(crate) fn watch(&self, channel: &str) -> watch::Receiver<u64> {
        let mut inner = self.lock();
        inner.channels.entry(channel.into()).or_default().watch()
    }

    /// Unregisters a reader. It must have dropped its receiver from [`Store::watch`].
    pub(crate) fn remove_reader(&self, channel: &str, reader: u64) {
        let mut inner = self.lock();
        let Some(entry) = inner.channels.get_mut(channel) else { return };
        entry.readers.remove(&reader);
        if entry.is_idle() {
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
    fn start_position(&self, channel: &str, count: Option<usize>, matches: impl Fn(&Message) -> bool) -> ReadPosition {
        let before = self.arrivals;
        let after = match (self.channels.get(channel), count) {
            (None, _) | (_, Some(0)) => return ReadPosition::Live { from: before },
            (Some(_), None) => Bound::Unbounded,
            (Some(channel), Some(count)) => channel.start_of_last(count, matches),
        };
        ReadPosition::Buffered { after, before }
    }

    fn read(&self, channel: &str, position: ReadPosition, matches: impl Fn(&Message) -> bool) -> (Batch, ReadPosition) {
        let live = ReadPosition::Live { from: self.arrivals };
        match (self.channels.get(channel), position) {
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

    fn advance_cursor(&mut self, message: &Message) {
        let cursor = SinkCursor { time: message.time(), seq: message.seq };
        match self.cursors.get_mut(message.host()) {
            Some(current) => *current = cursor.max(*current),
            None => {
                if self.cursors.len() >= MAX_HOSTS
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
        let cap = channel_size_cap(&mut sizes, target);
        for channel in self.channels.values_mut() {
            if self.bytes <= target {
                break;
            }
            let before = channel.bytes();
            channel.shrink(cap);
            self.bytes -= before - channel.bytes();
        }
        self.channels.retain(|_, channel| !channel.is_idle());
    }
}

/// Returns the size to which larger channels must shrink so that the total is at most `target`.
fn channel_size_cap(sizes: &mut [usize], target: usize) -> usize {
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
