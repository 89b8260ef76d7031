//! Limits the concurrent writes to the controller.
//!
//! The database commits them one at a time. Each further one only takes another connection, and waits in line before the
//! writes of users. That matters most after a failover, when all connections are new and many jobs move.

use std::time::Duration;

use tokio::sync::Semaphore;

const MAX_RECENT_WRITES: usize = 3;
/// A write that takes longer may have gone to a controller whose host is lost, and must not hold up the others.
const RECENT_PERIOD: Duration = Duration::from_secs(1);
const MAX_WRITES: usize = 16;

pub(super) struct WriteLimit {
    all: Semaphore,
    recent: Semaphore,
}

impl WriteLimit {
    pub(super) fn new() -> Self {
        Self { all: Semaphore::new(MAX_WRITES), recent: Semaphore::new(MAX_RECENT_WRITES) }
    }

    /// Runs the write when it is its turn.
    pub(super) async fn run<T>(&self, write: impl Future<Output = T>) -> T {
        let _permit = self.all.acquire().await;
        let recent = self.recent.acquire().await;
        let mut write = std::pin::pin!(write);
        if let Ok(output) = tokio::time::timeout(RECENT_PERIOD, &mut write).await {
            return output;
        }
        drop(recent);
        write.await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test]
    async fn writes_to_a_lost_controller_delay_the_next_one_only_briefly() {
        let limit = WriteLimit::new();
        let started_at = Instant::now();
        let lost = join_all((0..MAX_RECENT_WRITES).map(|_| limit.run(sleep(Duration::from_secs(60)))));
        tokio::select! {
            biased;
            _ = lost => panic!("the next write has waited for them"),
            () = limit.run(async {}) => assert!(started_at.elapsed() >= RECENT_PERIOD),
        }
    }
}
