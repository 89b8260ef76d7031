//! Forwards queries for names outside the zone to the upstream resolvers, with failover and a small cache.

mod cache;
mod upstream;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};

use self::cache::{Cache, Key};
use crate::wire::{Query, Response, rcode, scan};
use crate::zone::Transport;

/// Maximum number of queries that wait for upstreams. Further queries get SERVFAIL.
const MAX_CONCURRENT_QUERIES: usize = 1024;
/// How long one upstream may take.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
/// If no response arrives within this delay, the next upstream is queried as well.
const STAGGER_DELAY: Duration = Duration::from_millis(500);
/// How long the upstream that responded last is queried first.
const PREFERENCE_TTL: Duration = Duration::from_secs(30);

pub(crate) struct Forwarder {
    upstreams: Mutex<Upstreams>,
    /// Addresses that we listen on.
    own: Vec<SocketAddr>,
    permits: Semaphore,
    cache: Mutex<Cache>,
    pub(crate) failures: AtomicU64,
    pub(crate) hits: AtomicU64,
}

struct Upstreams {
    addresses: Arc<[SocketAddr]>,
    preferred: Option<(SocketAddr, Instant)>,
}

impl Forwarder {
    pub(crate) fn new(own: Vec<SocketAddr>) -> Self {
        Self {
            upstreams: Mutex::new(Upstreams { addresses: Arc::new([]), preferred: None }),
            own,
            permits: Semaphore::new(MAX_CONCURRENT_QUERIES),
            cache: Mutex::default(),
            failures: AtomicU64::new(0),
            hits: AtomicU64::new(0),
        }
    }

    /// Replaces the upstreams. Skips our own addresses, which would cause a forwarding loop.
    pub(crate) fn set_upstreams(&self, addresses: Vec<SocketAddr>) {
        let is_own = |address: &SocketAddr| {
            self.own.iter().any(|own| {
                let reaches_wildcard = own.ip().is_unspecified() && address.ip().is_loopback();
                own.port() == address.port() && (own.ip() == address.ip() || reaches_wildcard)
            })
        };
        let mut usable: Vec<SocketAddr> = Vec::with_capacity(addresses.len());
        for address in addresses {
            if is_own(&address) {
                tracing::warn!(%address, "not forwarding DNS queries to ourselves");
            } else if !usable.contains(&address) {
                usable.push(address);
            }
        }
        let mut upstreams = self.upstreams.lock();
        if *upstreams.addresses != *usable {
            tracing::info!(upstreams = ?usable, "forwarding other DNS names");
            *upstreams = Upstreams { addresses: usable.into(), preferred: None };
        }
    }

    pub(crate) fn upstreams(&self) -> Arc<[SocketAddr]> {
        Arc::clone(&self.upstreams.lock().addresses)
    }

    pub(crate) fn is_available(&self) -> bool {
        !self.upstreams.lock().addresses.is_empty()
    }

    /// Writes a cached response to `out`. Returns `false` on a cache miss.
    pub(crate) fn write_cached(
        &self,
        query: &Query<'_>,
        transport: Transport,
        limit: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let Some(key) = Key::of(query, transport) else { return false };
        let is_hit = self.cache.lock().find(&key, query, limit, Instant::now(), out);
        if is_hit {
            self.hits.fetch_add(1, Ordering::Relaxed);
        }
        is_hit
    }

    /// Queries the upstreams. The error is the response code for the client.
    pub(crate) async fn forward(&self, query: &Query<'_>, transport: Transport, limit: usize) -> Result<Vec<u8>, u8> {
        let _permit = self.permits.try_acquire().map_err(|_| self.count_failure())?;
        let order = self.order();
        let mut in_flight = FuturesUnordered::new();
        let mut rest = order.iter();
        let mut refusal = None;
        let mut next_at = Instant::now();
        loop {
            let event = tokio::select! {
                Some(result) = in_flight.next() => Some(result),
                () = sleep_until(next_at), if rest.len() > 0 => None,
                else => break,
            };
            match event {
                None => {
                    if let Some(upstream) = rest.next() {
                        let exchange = upstream::query(*upstream, query.packet, query.question_end, transport);
                        in_flight.push(async move { (*upstream, timeout(UPSTREAM_TIMEOUT, exchange).await) });
                    }
                    next_at = Instant::now() + STAGGER_DELAY;
                }
                Some((upstream, Ok(Ok((packet, response))))) => {
                    if matches!(response.code, rcode::SERVFAIL | rcode::REFUSED) {
                        // Try the other upstreams, and return this response only if they all fail.
                        refusal.get_or_insert(packet);
                        next_at = Instant::now();
                        continue;
                    }
                    self.prefer(upstream);
                    self.cache_response(query, transport, &packet, response);
                    return Ok(packet);
                }
                Some((upstream, failure)) => {
                    match failure {
                        Ok(Err(err)) => tracing::debug!(%upstream, %err, "DNS upstream failed"),
                        _ => tracing::debug!(%upstream, "DNS upstream timed out"),
                    }
                    next_at = Instant::now();
                }
            }
        }
        if let Some(packet) = refusal {
            return Ok(packet);
        }
        let mut packet = Vec::new();
        if let Some(key) = Key::of(query, transport)
            && self.cache.lock().find_stale(&key, query, limit, Instant::now(), &mut packet)
        {
            return Ok(packet);
        }
        Err(self.count_failure())
    }

    fn count_failure(&self) -> u8 {
        self.failures.fetch_add(1, Ordering::Relaxed);
        rcode::SERVFAIL
    }

    /// Returns the upstreams in configured order, with the preferred one moved to the front.
    fn order(&self) -> Vec<SocketAddr> {
        let upstreams = self.upstreams.lock();
        let mut order = upstreams.addresses.to_vec();
        if let Some((preferred, since)) = upstreams.preferred
            && since.elapsed() < PREFERENCE_TTL
            && let Some(at) = order.iter().position(|address| *address == preferred)
        {
            order[..=at].rotate_right(1);
        }
        order
    }

    fn prefer(&self, upstream: SocketAddr) {
        let mut upstreams = self.upstreams.lock();
        let fresh = upstreams
            .preferred
            .is_some_and(|(preferred, since)| preferred == upstream && since.elapsed() < PREFERENCE_TTL);
        if !fresh {
            upstreams.preferred = Some((upstream, Instant::now()));
        }
    }

    fn cache_response(&self, query: &Query<'_>, transport: Transport, packet: &[u8], response: Response) {
        if let Some(key) = Key::of(query, transport) {
            self.cache.lock().insert(key, packet, response, Instant::now());
        }
    }
}

/// Parses `packet` if it is the response to exactly this query.
fn parse_response_to(query: &[u8], question_end: usize, packet: &[u8]) -> Option<Response> {
    let same_id = packet.get(..2)? == query.get(..2)?;
    let question = |bytes: &[u8]| bytes.get(super::wire::HEADER_LEN..question_end).map(<[u8]>::to_ascii_lowercase);
    if !same_id || question(packet)? != question(query)? {
        return None;
    }
    scan(packet, question_end)
}
