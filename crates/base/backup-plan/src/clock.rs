//! The time, which the simulator makes pass faster.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use futures_util::future::{BoxFuture, Either, select};

#[async_trait]
pub trait Clock: Send + Sync {
    fn now(&self) -> DateTime<Utc>;

    async fn sleep(&self, duration: Duration);
}

/// Cancels the work and returns `None` if it takes longer than `limit`.
pub(crate) async fn timeout<T>(clock: &impl Clock, limit: Duration, work: BoxFuture<'_, T>) -> Option<T> {
    match select(work, clock.sleep(limit)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}
