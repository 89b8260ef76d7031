//! Readers that are under way, and the messages that were gone before they came to them.

use std::ops::{Bound, RangeBounds as _};

use super::ReadPosition;
use super::channel::Key;
use crate::message::Message;
use crate::query::Filter;

/// Messages that a reader wanted and that had to make room before it read them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Missing {
    pub(crate) messages: u64,
    /// Unix time of the last one in microseconds.
    pub(crate) micros: i64,
}

/// A reader's place in a channel. The channel keeps it, because only there is seen what a reader misses.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) filter: Filter,
    /// Also wants what arrives after its begin.
    pub(super) follow: bool,
    pub(super) place: ReadPosition,
    pub(super) missing: Missing,
}

impl Reading {
    /// Takes note of a message that is no longer kept.
    pub(super) fn note_gone(&mut self, key: &Key, arrival: u64, message: &Message) {
        if self.wants(key, arrival) && self.filter.matches(message) {
            self.missing.messages += 1;
            self.missing.micros = self.missing.micros.max(message.micros);
        }
    }

    /// Whether a message is still to be read.
    fn wants(&self, key: &Key, arrival: u64) -> bool {
        match self.place {
            ReadPosition::Live { from } => self.follow && arrival >= from,
            ReadPosition::Buffered { before, .. } if arrival >= before => self.follow,
            ReadPosition::Buffered { after, .. } => (after, Bound::Unbounded).contains(key),
        }
    }
}
