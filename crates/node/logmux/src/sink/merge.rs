//! All apps' logs as one sequence, in the order in which the host logged the messages.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use crate::message::{Message, frames};
use crate::published::LogEnd;
use crate::tail::{Position, Tail, TailRead};

/// How much of each log is read at once, in bytes: logs of many apps are open at the same time.
const READ_CHUNK_BYTES: usize = 32 * 1024;
/// How often to retry opening a missing log file. The next call sees a newer announcement.
const MAX_RETRIES: u32 = 3;

/// Orders messages: the time in unix microseconds, then the sequence number.
pub(super) type Key = (i64, u32);

/// How far a batch advances a sink.
#[derive(Debug, Default)]
pub(super) struct BatchProgress {
    pub(super) positions: BTreeMap<String, Position>,
    pub(super) messages: u64,
    /// Messages that were rotated out before they could be read.
    pub(super) dropped: u64,
    pub(super) last: Option<Key>,
}

#[derive(Debug)]
pub(super) struct Merger {
    log_dir: PathBuf,
    positions: BTreeMap<String, Position>,
    /// The sink already has the messages up to this one.
    after: Option<Key>,
    readers: BTreeMap<String, AppReader>,
    order: BinaryHeap<Reverse<(Key, String)>>,
    /// Dropped messages by app. The count is reported with the app's next message.
    missing: BTreeMap<String, u64>,
}

/// An app's log with unread messages in its buffer.
#[derive(Debug)]
struct AppReader {
    tail: Tail,
    /// Messages in the buffer, and the position before the first of them.
    messages: VecDeque<Range<usize>>,
    position: Position,
    /// Offset in the file of the buffer's first byte.
    base: u64,
}

impl Merger {
    /// Resumes at these positions. Other apps start at their first message.
    pub(super) fn resume(log_dir: &Path, positions: BTreeMap<String, Position>) -> Self {
        let readers = BTreeMap::new();
        let order = BinaryHeap::new();
        Self { log_dir: log_dir.to_owned(), positions, after: None, readers, order, missing: BTreeMap::new() }
    }

    /// Starts after the message with this key. Skips logs that were last written before it.
    pub(super) fn after(log_dir: &Path, after: Option<Key>, ends: &BTreeMap<String, LogEnd>) -> Self {
        let mut merger = Self::resume(log_dir, BTreeMap::new());
        merger.after = after;
        for (app, end) in ends {
            let written = std::fs::metadata(Tail::new(log_dir, app, Position::default()).path())
                .and_then(|metadata| metadata.modified())
                .ok()
                .and_then(|modified| modified.duration_since(UNIX_EPOCH).ok())
                .and_then(|since| i64::try_from(since.as_micros()).ok());
            let is_delivered = matches!((after, written), (Some((micros, _)), Some(written)) if written < micros);
            let position = if is_delivered { Position::newest(end) } else { Position::oldest(end) };
            merger.positions.insert(app.clone(), position);
        }
        merger
    }

    pub(super) fn positions(&self) -> &BTreeMap<String, Position> {
        &self.positions
    }

    /// Passes the announced messages to `each`, oldest first, until it returns `false`. The last argument counts the
    /// app's messages that are missing before this one. May block on the disk.
    pub(super) fn read_batch(
        &mut self,
        ends: &BTreeMap<String, LogEnd>,
        mut each: impl FnMut(&str, &[u8], Option<&Message<'_>>, u64) -> bool,
    ) -> io::Result<BatchProgress> {
        let mut batch = BatchProgress::default();
        self.positions.retain(|app, _| ends.contains_key(app)); // logs that were deleted
        for (app, end) in ends {
            if !self.readers.contains_key(app) {
                let position = self.positions.entry(app.clone()).or_default();
                if position.generation > end.generation {
                    // The log was recreated without its journal.
                    *position = Position::oldest(end);
                }
                let position = *position;
                if !position.is_at(end) {
                    let reader = AppReader::new(&self.log_dir, app, position);
                    self.advance(app, reader, end, &mut batch)?;
                }
            }
        }
        while let Some(Reverse((key, app))) = self.order.pop() {
            let Some(mut reader) = self.readers.remove(&app) else { continue };
            let mut enough = false;
            if let Some(range) = reader.messages.pop_front() {
                reader.position.offset = reader.base + range.end as u64 + 1;
                reader.position.messages += 1;
                let missing = self.missing.remove(&app).unwrap_or_default();
                if self.after.is_none_or(|after| key > after) {
                    let bytes = reader.tail.buffer.get(range).unwrap_or(&[]);
                    let message = Message::parse(bytes);
                    batch.last = message.as_ref().map(|message| (message.micros, message.seq)).or(batch.last);
                    batch.messages += 1;
                    enough = !each(&app, bytes, message.as_ref(), missing);
                }
            }
            batch.positions.insert(app.clone(), reader.position);
            self.positions.insert(app.clone(), reader.position);
            match ends.get(&app) {
                Some(end) => self.advance(&app, reader, end, &mut batch)?,
                None => continue,
            }
            if enough {
                break;
            }
        }
        Ok(batch)
    }

    /// Queues the app's next message, if there is one.
    fn advance(&mut self, app: &str, mut reader: AppReader, end: &LogEnd, batch: &mut BatchProgress) -> io::Result<()> {
        let mut attempts = 0;
        while reader.messages.is_empty() {
            let read = reader.tail.read(end, READ_CHUNK_BYTES)?;
            reader.base = reader.tail.position.offset.saturating_sub(reader.tail.buffer.len() as u64);
            match read {
                TailRead::Frames => {
                    let start = reader.tail.buffer.as_ptr() as usize;
                    let messages = &mut reader.messages;
                    frames(&reader.tail.buffer, |message| {
                        let at = message.as_ptr() as usize - start;
                        messages.push_back(at..at + message.len());
                    });
                    reader.position = Position {
                        messages: reader.tail.position.messages - messages.len() as u64,
                        offset: reader.base,
                        ..reader.tail.position
                    };
                }
                TailRead::Gap(messages) => {
                    batch.dropped += messages;
                    *self.missing.entry(app.to_owned()).or_default() += messages;
                    reader.position = reader.tail.position;
                    batch.positions.insert(app.to_owned(), reader.position);
                    self.positions.insert(app.to_owned(), reader.position);
                }
                TailRead::Retry if attempts < MAX_RETRIES => attempts += 1,
                TailRead::Retry => return Ok(()),
                TailRead::End => {
                    self.positions.insert(app.to_owned(), reader.tail.position);
                    batch.positions.insert(app.to_owned(), reader.tail.position);
                    return Ok(());
                }
            }
        }
        if let Some(range) = reader.messages.front() {
            let message = Message::parse(reader.tail.buffer.get(range.clone()).unwrap_or(&[]));
            // A message that does not parse has no key and goes first.
            let key = message.map_or((i64::MIN, 0), |message| (message.micros, message.seq));
            self.order.push(Reverse((key, app.to_owned())));
            self.readers.insert(app.to_owned(), reader);
        }
        Ok(())
    }
}

impl AppReader {
    fn new(log_dir: &Path, app: &str, position: Position) -> Self {
        Self { tail: Tail::new(log_dir, app, position), messages: VecDeque::new(), position, base: 0 }
    }
}
