//! Notices when the database's name resolves to another server.
//!
//! A server whose job or host is gone refuses nothing, so whatever waits for it would wait until a timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::reuse::Reuse;

/// A healthy server answers sooner, so names are only polled while something is slow.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How many logins a process attempts at once. With two, a single login that hangs does not hold up the others.
const CONCURRENT_LOGINS: usize = 2;

/// By name, because a pool of sqlx cannot carry state of ours.
static LEADERS: Mutex<BTreeMap<String, Arc<Leader>>> = Mutex::new(BTreeMap::new());

pub(crate) struct Leader {
    /// `None` for a Unix socket.
    name: Option<String>,
    lookups: Mutex<Lookups>,
    /// The turns to open a new connection, which all pools of this server share.
    pub(crate) logins: Semaphore,
    pub(crate) reuse: Reuse,
}

#[derive(Default)]
struct Lookups {
    addresses: BTreeSet<IpAddr>,
    moved_at: Option<Instant>,
    next_at: Option<Instant>,
}

impl Leader {
    pub(crate) fn of(options: &PgConnectOptions) -> Arc<Self> {
        let host = options.get_host();
        let name = (options.get_socket().is_none() && !host.starts_with('/')).then(|| host.to_owned());

        let mut leaders = LEADERS.lock();
        let entry = leaders.entry(name.clone().unwrap_or_default());
        let logins = Semaphore::new(CONCURRENT_LOGINS);
        Arc::clone(
            entry
                .or_insert_with(|| Arc::new(Self { name, lookups: Mutex::default(), logins, reuse: Reuse::default() })),
        )
    }

    /// Waits until the name is seen at another address after `since`.
    pub(crate) async fn wait_until_moved(self: &Arc<Self>, since: Instant) {
        while self.lookups.lock().moved_at.is_none_or(|at| at <= since) {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.look_up().await;
        }
    }

    /// Does nothing if another caller is looking the name up, or has just done so.
    pub(crate) async fn look_up(self: &Arc<Self>) {
        let Some(name) = self.name.clone().filter(|_| self.lookups.lock().start()) else { return };

        // In a task, so that the others get the result also if this caller is cancelled.
        let leader = Arc::clone(self);
        let lookup = tokio::spawn(async move {
            let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name, 0))).await;
            leader.lookups.lock().finish(found.into_iter().flatten().flatten().map(|address| address.ip()).collect());
        });
        let _ = lookup.await; // fails only while the runtime shuts down
    }
}

impl Lookups {
    /// Returns whether a lookup is due.
    fn start(&mut self) -> bool {
        let is_due = self.next_at.is_none_or(|at| at <= Instant::now());
        if is_due {
            self.next_at = Some(Instant::now() + LOOKUP_TIMEOUT);
        }
        is_due
    }

    /// A name without addresses has not moved yet: there is no other server to try.
    fn finish(&mut self, addresses: BTreeSet<IpAddr>) {
        self.next_at = Some(Instant::now() + POLL_INTERVAL / 2);
        if addresses.is_empty() {
            return;
        }
        if !self.addresses.is_empty() && self.addresses.is_disjoint(&addresses) {
            self.moved_at = Some(Instant::now());
        }
        self.addresses = addresses;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_address_is_a_move() {
        let [old, new] = [1, 2].map(|last| BTreeSet::from([IpAddr::from([10, 0, 0, last])]));
        let mut lookups = Lookups::default();
        for addresses in [old.clone(), BTreeSet::new(), old] {
            lookups.finish(addresses);
            assert_eq!(lookups.moved_at, None);
        }

        lookups.finish(new);
        assert!(lookups.moved_at.is_some());
    }
}
