//! Limits the connections of each client across all workers.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::Mutex;

/// Each shard has its own lock, so that workers rarely contend.
const SHARDS: usize = 64;

/// Connections by client.
#[derive(Debug)]
pub(crate) struct ConnectionLimiter {
    shards: [Mutex<HashMap<IpAddr, u32>>; SHARDS],
    hasher: RandomState,
}

/// A connection that counts until this is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    client: IpAddr,
}

impl ConnectionLimiter {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { shards: std::array::from_fn(|_| Mutex::default()), hasher: RandomState::new() })
    }

    /// Counts a connection. Returns `None` if its client already has `max`.
    pub(crate) fn acquire(self: &Arc<Self>, address: IpAddr, max: u32) -> Option<ConnectionPermit> {
        let client = client(address);
        let mut shard = self.shard(client).lock();
        let count = shard.entry(client).or_insert(0);
        if *count >= max {
            return None;
        }
        *count += 1;
        Some(ConnectionPermit { limiter: Arc::clone(self), client })
    }

    fn shard(&self, client: IpAddr) -> &Mutex<HashMap<IpAddr, u32>> {
        let hash = usize::try_from(self.hasher.hash_one(client) % SHARDS as u64).unwrap_or_default();
        &self.shards[hash]
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut shard = self.limiter.shard(self.client).lock();
        if let Some(count) = shard.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                shard.remove(&self.client);
            }
        }
    }
}

/// Returns the key that identifies a client: its IPv4 address or its IPv6 /64.
pub(crate) fn client(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_has_its_own_limit() {
        let limiter = ConnectionLimiter::new();
        let acquire = |address: &str| limiter.acquire(address.parse().unwrap(), 2);
        let permits = [acquire("10.0.0.1"), acquire("::ffff:10.0.0.1"), acquire("fe80::1"), acquire("fe80::2")];
        assert!(permits.iter().all(Option::is_some));
        assert!(acquire("10.0.0.1").is_none() && acquire("fe80::3").is_none());
        assert!(acquire("10.0.0.2").is_some() && acquire("fe80:0:0:1::1").is_some());
        drop(permits);
        assert!(acquire("10.0.0.1").is_some());
        assert!(limiter.shards.iter().all(|shard| shard.lock().is_empty()), "nothing is left of who has gone");
    }
}
