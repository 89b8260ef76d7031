//! Shrinks a pool after a burst. Each connection is a server process with its own memory, and none of them would reach the
//! idle timeout, because the pool uses them in rotation.

use std::time::Duration;

use sqlx::PgPool;

const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// A pool that had to grow keeps its connections for this many rounds. Under a steady load it would otherwise replace half
/// of them in every round, and each new one costs a process, a login and the preparation of its statements.
const ROUNDS_AFTER_GROWTH: u32 = 3;

#[derive(Default)]
struct Trimmer {
    size_after_last_round: usize,
    rounds_to_skip: u32,
}

impl Trimmer {
    /// Returns how many connections this round closes.
    fn next_round(&mut self, size: usize, idle: usize) -> usize {
        if size > self.size_after_last_round {
            self.rounds_to_skip = ROUNDS_AFTER_GROWTH;
        }
        let surplus = if self.rounds_to_skip == 0 { idle / 2 } else { 0 };

        self.rounds_to_skip = self.rounds_to_skip.saturating_sub(1);
        self.size_after_last_round = size.saturating_sub(surplus);
        surplus
    }
}

/// Runs until the pool is closed.
pub(crate) async fn run(pool: PgPool) {
    let mut trimmer = Trimmer::default();
    while pool.close_event().do_until(tokio::time::sleep(ROUND_INTERVAL)).await.is_ok() {
        for _ in 0..trimmer.next_round(pool.size() as usize, pool.num_idle()) {
            if let Some(connection) = pool.try_acquire() {
                let _ = connection.close().await; // it is dropped in any case
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pool's size after each round, given the most connections that were in use before that round.
    fn sizes_after<const ROUNDS: usize>(peaks: [usize; ROUNDS]) -> [usize; ROUNDS] {
        let mut trimmer = Trimmer::default();
        let mut size = 0;
        peaks.map(|peak| {
            size = size.max(peak);
            size -= trimmer.next_round(size, size);
            size
        })
    }

    #[test]
    fn a_pool_shrinks_to_one_connection_after_a_burst() {
        assert_eq!(sizes_after([20, 1, 1, 1, 1, 1, 1, 1, 1]), [20, 20, 20, 10, 5, 3, 2, 1, 1]);
    }

    #[test]
    fn a_steady_load_keeps_its_connections_in_most_rounds() {
        assert_eq!(sizes_after([8; 8]), [8, 8, 8, 4, 8, 8, 8, 4]);
    }
}
