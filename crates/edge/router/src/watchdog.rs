//! Detects a worker whose event loop has stalled, and reports where.
//!
//! Each worker increments a counter, which a separate thread checks. The report on a stalled thread contains the
//! worker's last activity and the kernel's view of the thread (proc(5)).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU8, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

const MIN_INTERVAL: Duration = Duration::from_millis(250);
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// The last thing that a worker did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Activity {
    Nothing,
    Accepting,
    Handshake,
    Request,
    Response,
    Tcp,
}

impl Activity {
    const ALL: [Self; 6] = [Self::Nothing, Self::Accepting, Self::Handshake, Self::Request, Self::Response, Self::Tcp];
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Nothing => "nothing yet",
            Self::Accepting => "accepted a connection",
            Self::Handshake => "began a TLS handshake",
            Self::Request => "began a request",
            Self::Response => "got a backend's response",
            Self::Tcp => "began a TCP connection",
        })
    }
}

/// A worker's heartbeat counter and last activity.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    beats: AtomicU64,
    activity: AtomicU8,
    /// 0 until the thread runs.
    thread: AtomicI32,
}

impl Heartbeat {
    /// Increments the counter for as long as this thread's runtime makes progress.
    pub(crate) async fn beat(&self, limit: Duration) {
        self.thread.store(rustix::thread::gettid().as_raw_nonzero().get(), Ordering::Relaxed);
        let mut ticks = tokio::time::interval(interval_for(limit));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.beats.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn set_activity(&self, activity: Activity) {
        self.activity.store(activity as u8, Ordering::Relaxed);
    }

    fn activity(&self) -> Activity {
        Activity::ALL[usize::from(self.activity.load(Ordering::Relaxed)).min(Activity::ALL.len() - 1)]
    }

    /// Describes a stalled thread.
    fn report(&self) -> String {
        let thread = self.thread.load(Ordering::Relaxed);
        let read_proc = |file: &str| {
            let text = std::fs::read_to_string(format!("/proc/self/task/{thread}/{file}")).unwrap_or_default();
            text.trim().replace('\n', " ← ")
        };
        // After the name in parentheses: the state and ten others, then its processor time.
        let stat = read_proc("stat");
        let fields: Vec<&str> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
        let field = |index: usize| fields.get(index).copied().unwrap_or("?").to_owned();
        format!(
            "last it {}; thread {thread} has the state {}, user and system ticks {} and {}, waits in {:?}, system call {:?}, kernel stack {:?}",
            self.activity(),
            field(0),
            field(11),
            field(12),
            read_proc("wchan"),
            read_proc("syscall"),
            read_proc("stack"),
        )
    }
}

/// Watches until it is dropped.
#[derive(Debug)]
pub(crate) struct Watchdog {
    _stop: mpsc::Sender<()>,
    /// Cancelled when a worker stalls.
    pub(crate) stalled: CancellationToken,
}

impl Watchdog {
    /// Watches these workers. A `limit` of zero disables the watchdog.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub(crate) fn start(workers: Vec<Arc<Heartbeat>>, limit: Duration) -> std::io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let stalled = CancellationToken::new();
        if !limit.is_zero() {
            let token = stalled.clone();
            let watch = move || watch(&workers, limit, &stopped, &token);
            std::thread::Builder::new().name("router-watchdog".to_owned()).spawn(watch)?;
        }
        Ok(Self { _stop: stop, stalled })
    }
}

/// Returns the time between two beats, and between two checks, if a worker may stall for `limit`.
fn interval_for(limit: Duration) -> Duration {
    (limit / 4).clamp(MIN_INTERVAL, MAX_INTERVAL)
}

fn watch(workers: &[Arc<Heartbeat>], limit: Duration, stopped: &mpsc::Receiver<()>, stalled: &CancellationToken) {
    let interval = interval_for(limit);
    let mut trackers: Vec<HeartbeatTracker> = workers.iter().map(|_| HeartbeatTracker::default()).collect();
    let mut last = Instant::now();
    while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(interval) {
        let now = Instant::now();
        // If this thread was paused, so were the workers: a frozen machine is not a stall.
        let all_paused = now.duration_since(last) > interval + limit / 2;
        last = now;
        for (number, (worker, tracker)) in workers.iter().zip(&mut trackers).enumerate() {
            match tracker.update(worker.beats.load(Ordering::Relaxed), now, limit, all_paused) {
                Liveness::Stalled => {
                    error!(worker = number, "worker stalled for {limit:?}: {}", worker.report());
                    stalled.cancel();
                }
                Liveness::Recovered => warn!(worker = number, "worker recovered"),
                Liveness::Nothing => {}
            }
        }
    }
}

/// Tracks when a worker's counter last changed.
#[derive(Debug, Default)]
struct HeartbeatTracker {
    beats: u64,
    since: Option<Instant>,
    is_stalled: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Liveness {
    Nothing,
    /// Reported once per stall.
    Stalled,
    Recovered,
}

impl HeartbeatTracker {
    fn update(&mut self, beats: u64, now: Instant, limit: Duration, all_paused: bool) -> Liveness {
        let since = *self.since.get_or_insert(now);
        if beats != self.beats || all_paused {
            (self.beats, self.since) = (beats, Some(now));
            return if std::mem::take(&mut self.is_stalled) { Liveness::Recovered } else { Liveness::Nothing };
        }
        if now.duration_since(since) < limit || self.is_stalled {
            return Liveness::Nothing;
        }
        self.is_stalled = true;
        Liveness::Stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_worker_is_reported_once() {
        let start = Instant::now();
        let limit = Duration::from_secs(10);
        let mut tracker = HeartbeatTracker::default();
        for (second, beats, all_paused, expected) in [
            (0, 1, false, Liveness::Nothing),
            (9, 1, false, Liveness::Nothing),
            (10, 1, false, Liveness::Stalled),
            (20, 1, false, Liveness::Nothing),
            (21, 2, false, Liveness::Recovered),
            (22, 3, false, Liveness::Nothing),
            // The whole process was stopped for an hour.
            (3622, 3, true, Liveness::Nothing),
            (3631, 3, false, Liveness::Nothing),
            (3632, 3, false, Liveness::Stalled),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(tracker.update(beats, now, limit, all_paused), expected, "{second}");
        }
    }

    #[test]
    fn a_report_describes_the_thread() {
        let heartbeat = Heartbeat::default();
        heartbeat.thread.store(rustix::thread::gettid().as_raw_nonzero().get(), Ordering::Relaxed);
        heartbeat.set_activity(Activity::Response);
        let report = heartbeat.report();
        assert!(report.contains("got a backend's response") && report.contains("state R"), "{report}");
    }
}
