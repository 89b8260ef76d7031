//! The positions of active readers, and the messages that they missed.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds as _};

use super::ReadPosition;
use super::channel::Key;
use crate::message::{Message, Stream};
use crate::query::Filter;

/// Matching messages that were evicted before a reader got them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) messages: u64,
    /// Unix time of the last one in microseconds.
    pub(crate) micros: i64,
    /// By host: the time and the sequence number of the first and of the last one.
    pub(crate) ends: BTreeMap<String, [(i64, u64); 2]>,
}

impl Gap {
    fn add(&mut self, message: &Message) {
        self.messages += 1;
        self.micros = self.micros.max(message.micros);

        // No host has the platform's own lines.
        if message.stream == Stream::Platform {
            return;
        }
        let place = (message.micros, message.seq);
        match self.ends.get_mut(message.host()) {
            Some([first, last]) => (*first, *last) = (place.min(*first), place.max(*last)),
            None => drop(self.ends.insert(message.host().to_owned(), [place; 2])),
        }
    }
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
            self.missing.add(message);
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
