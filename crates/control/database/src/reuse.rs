//! Lets a quiet pool wait for a connection that is about to return, instead of opening another one.
//!
//! sqlx returns connections in the background, so even two queries in a row would need two of them, and periodic tasks that start
//! together would need one each. Each connection costs the server a login and several megabytes.

use std::time::Duration;

use parking_lot::Mutex;
use sqlx::PgPool;
use tokio::time::Instant;

/// A login and the first query on a new connection take about as long.
const RETURN_TIMEOUT: Duration = Duration::from_millis(30);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The polls of all callers together in one period. A pool under load soon uses them up, and then grows without a delay.
const MAX_POLLS: u32 = 100;
const BUDGET_PERIOD: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Reuse(Mutex<Budget>);

#[derive(Default)]
struct Budget {
    polls_left: u32,
    renewed_at: Option<Instant>,
}

impl Reuse {
    /// Returns when the pool has an idle connection, or when it had better open a new one.
    pub(crate) async fn wait_for_return(&self, pool: &PgPool) {
        let deadline = Instant::now() + RETURN_TIMEOUT;
        while pool.size() > 0 && needs_login(pool) && Instant::now() < deadline && self.take_poll(Instant::now()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn take_poll(&self, now: Instant) -> bool {
        let mut budget = self.0.lock();
        if budget.renewed_at.is_none_or(|at| now - at >= BUDGET_PERIOD) {
            *budget = Budget { polls_left: MAX_POLLS, renewed_at: Some(now) };
        }

        let has_poll = budget.polls_left > 0;
        budget.polls_left = budget.polls_left.saturating_sub(1);
        has_poll
    }
}

/// Whether the pool would open a new connection for the next caller.
pub(crate) fn needs_login(pool: &PgPool) -> bool {
    pool.num_idle() == 0 && pool.size() < pool.options().get_max_connections()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_pool_stops_waiting_until_the_next_period() {
        let reuse = Reuse::default();
        let start = Instant::now();
        let polls_at = |now| (0..1000).filter(|_| reuse.take_poll(now)).count();

        assert_eq!([start, start + BUDGET_PERIOD / 2, start + BUDGET_PERIOD].map(polls_at), [100, 0, 100]);
    }
}
