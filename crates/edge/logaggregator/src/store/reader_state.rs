//! The positions of active readers, and the messages that they missed.

use std::ops::{Bound, RangeBounds as _};

use super::ReadPosition;
use super::channel::Key;
use crate::message::Message;
use crate::query::Filter;

/// Matching messages that were evicted before a reader got them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) messages: u64,
    /// Unix time of the last one in microseconds.
    pub(crate) micros: i64,
}

/// A reader's state. The channel holds it, because only the channel sees which messages the reader misses.
#[derive(Debug)]
pub(super) struct ReaderState {
    pub(super) filter: Filter,
    /// Whether the reader also gets messages that arrive after it started.
    pub(super) follow: bool,
    pub(super) position: ReadPosition,
    pub(super) missing: Gap,
}

impl ReaderState {
    /// Counts an evicted message if the reader would have received it.
    pub(super) fn record_eviction(&mut self, key: &Key, arrival: u64, message: &Message) {
        if self.is_unread(key, arrival) && self.filter.matches(message) {
            self.missing.messages += 1;
            self.missing.micros = self.missing.micros.max(message.micros);
        }
    }

    /// Whether a message is still to be read.
    fn is_unread(&self, key: &Key, arrival: u64) -> bool {
        match self.position {
            ReadPosition::Live { from } => self.follow && arrival >= from,
            ReadPosition::Buffered { before, .. } if arrival >= before => self.follow,
            ReadPosition::Buffered { after, .. } => (after, Bound::Unbounded).contains(key),
        }
    }
}
