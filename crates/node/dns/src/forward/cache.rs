//! Caches upstream responses for their TTL, and keeps stale ones in case no upstream responds.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::wire::{Cacheability, Query, Response};
use crate::zone::Transport;

const MAX_ENTRIES: usize = 4096;
/// Longer responses are not cached.
const MAX_RESPONSE_LEN: usize = 4096;
/// Upper bound for the TTL of a cache entry, in seconds.
const MAX_TTL: u32 = 3600;
/// How long a stale response may be served when no upstream responds (RFC 8767).
const MAX_STALE_AGE: Duration = Duration::from_secs(24 * 3600);
/// TTL of a stale response, in seconds (RFC 8767 section 4).
const STALE_TTL: u32 = 30;

#[derive(Default)]
pub(super) struct Cache {
    entries: HashMap<Key, Entry>,
}

/// Everything that a response depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key {
    name: Box<[u8]>,
    qtype: u16,
    qclass: u16,
    transport: Transport,
    /// Recursion desired, checking disabled, EDNS present, DNSSEC OK.
    flags: [bool; 4],
}

struct Entry {
    packet: Box<[u8]>,
    ttls: Vec<(usize, u32)>,
    stored: Instant,
    lifetime: Duration,
}

impl Key {
    /// Returns `None` if the query has EDNS options, because the response is then specific to this client.
    pub(super) fn of(query: &Query<'_>, transport: Transport) -> Option<Self> {
        if query.edns.is_some_and(|edns| edns.has_options || edns.version != 0) {
            return None;
        }
        Some(Self {
            name: query.name.wire().into(),
            qtype: query.qtype,
            qclass: query.qclass,
            transport,
            flags: [
                query.recursion_desired(),
                query.checking_disabled(),
                query.edns.is_some(),
                query.edns.is_some_and(|edns| edns.dnssec_ok),
            ],
        })
    }
}

impl Cache {
    pub(super) fn insert(&mut self, key: Key, packet: &[u8], response: Response, now: Instant) {
        let Cacheability::Cacheable(seconds) = response.cacheability else { return };
        if packet.len() > MAX_RESPONSE_LEN {
            return;
        }
        if self.entries.len() >= MAX_ENTRIES && !self.entries.contains_key(&key) {
            self.evict(now);
        }
        let lifetime = Duration::from_secs(seconds.min(MAX_TTL).into());
        self.entries.insert(key, Entry { packet: packet.into(), ttls: response.ttls, stored: now, lifetime });
    }

    /// Evicts stale entries or, if the cache is still full, an arbitrary eighth of all entries.
    fn evict(&mut self, now: Instant) {
        self.entries.retain(|_, entry| now.duration_since(entry.stored) < entry.lifetime);
        if self.entries.len() >= MAX_ENTRIES {
            let mut count = 0;
            self.entries.retain(|_, _| {
                count += 1;
                count % 8 != 0
            });
        }
    }

    pub(super) fn find(&self, key: &Key, query: &Query<'_>, limit: usize, now: Instant, out: &mut Vec<u8>) -> bool {
        let Some(entry) = self.entries.get(key) else { return false };
        let age = now.duration_since(entry.stored);
        if age >= entry.lifetime {
            return false;
        }
        let age = u32::try_from(age.as_secs()).unwrap_or(u32::MAX);
        entry.write(query, limit, out, |ttl| ttl.saturating_sub(age))
    }

    pub(super) fn find_stale(
        &self,
        key: &Key,
        query: &Query<'_>,
        limit: usize,
        now: Instant,
        out: &mut Vec<u8>,
    ) -> bool {
        let Some(entry) = self.entries.get(key) else { return false };
        now.duration_since(entry.stored) < entry.lifetime + MAX_STALE_AGE
            && entry.write(query, limit, out, |ttl| ttl.min(STALE_TTL))
    }
}

impl Entry {
    /// Writes the response with the query's id and letter case. Returns `false` if it is longer than `limit`.
    fn write(&self, query: &Query<'_>, limit: usize, out: &mut Vec<u8>, age: impl Fn(u32) -> u32) -> bool {
        if self.packet.len() > limit {
            return false;
        }
        out.clear();
        out.extend_from_slice(&self.packet);
        for (at, ttl) in &self.ttls {
            if let Some(bytes) = out.get_mut(*at..*at + 4) {
                bytes.copy_from_slice(&age(*ttl).to_be_bytes());
            }
        }
        // The key is the question in lower case, so both are equally long.
        for range in [0..2, crate::wire::HEADER_LEN..query.question_end] {
            if let (Some(to), Some(from)) = (out.get_mut(range.clone()), query.packet.get(range)) {
                to.copy_from_slice(from);
            }
        }
        true
    }
}
