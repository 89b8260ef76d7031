//! The scheduler's only source of time.

use std::time::Instant;

use crate::Time;

/// Reads the wall clock once at startup and advances monotonically from there.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    wall: Time,
    started_at: Instant,
}

impl Clock {
    pub(super) fn start() -> Self {
        Self { wall: Time(chrono::Utc::now().timestamp_millis()), started_at: Instant::now() }
    }

    pub(super) fn now(self) -> Time {
        self.wall + self.started_at.elapsed()
    }
}
