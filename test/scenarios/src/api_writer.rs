//! Writes through the controller's API continuously while a test does something else.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use flynn_harness::wait_until;
use flynn_types::controller::{App, Release};
use http::Method;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

use crate::Platform;
use crate::load::{StopOnDrop, rest_after};

/// The shortest pause after a write.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// A shorter time between two writes is no pause, but the work of a busy machine.
const PAUSE_THRESHOLD: Duration = Duration::from_millis(250);
/// The environment variable that holds a release's number.
const NUMBER: &str = "NUMBER";

/// Writes each number as a separate release that never runs, so that every write can be verified.
#[derive(Debug)]
pub struct ApiWriter<'a> {
    platform: &'a Platform,
    app: &'a App,
    /// The hosts whose routers get the requests.
    router_hosts: &'a [usize],
    written: Mutex<WriteLog>,
    stop: AtomicBool,
}

/// The writes that the controller acknowledged.
#[derive(Clone, Debug, Default)]
pub struct WriteLog {
    pub acknowledged: Vec<u64>,
    /// The answers to the other writes.
    pub failures: Vec<String>,
    /// The longest time between two acknowledged writes.
    pub longest_pause: Duration,
    /// The times between two acknowledged writes that exceed [`PAUSE_THRESHOLD`].
    pub pauses: Vec<Pause>,
}

/// A time in which no write was acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Pause {
    /// The time of day, by which the cause can be found in the hosts' logs.
    pub started_at: SystemTime,
    pub length: Duration,
}

/// Writes while `work` is done, through the routers of these hosts in turn.
pub fn while_writing<T: Send>(
    platform: &Platform,
    app: &App,
    router_hosts: &[usize],
    work: impl FnOnce(&ApiWriter<'_>) -> T + Send,
) -> (T, WriteLog) {
    let writer = ApiWriter { platform, app, router_hosts, written: Mutex::default(), stop: AtomicBool::new(false) };
    let result = std::thread::scope(|scope| {
        scope.spawn(|| writer.write());
        // Also when `work` panics.
        let _stop = StopOnDrop(&writer.stop);
        work(&writer)
    });
    (result, writer.written.into_inner())
}

impl ApiWriter<'_> {
    fn written(&self) -> MutexGuard<'_, WriteLog> {
        self.written.lock()
    }

    fn write(&self) {
        let mut router_hosts = self.router_hosts.iter().cycle();
        let mut number = 0;
        let mut last = Instant::now();
        let mut router_host = *router_hosts.next().expect("there is a host");
        while !self.stop.load(Ordering::Relaxed) {
            let sent_at = Instant::now();
            number += 1;
            let body = json!({"app_id": self.app.id, "env": {NUMBER: number.to_string()}});
            match self.platform.api_via(router_host, Method::POST, "/releases", Some(&body)) {
                Ok(response) if response.status.is_success() => {
                    let mut written = self.written();
                    written.acknowledged.push(number);
                    let length = last.elapsed();
                    written.longest_pause = written.longest_pause.max(length);
                    if length > PAUSE_THRESHOLD {
                        written.pauses.push(Pause { started_at: SystemTime::now() - length, length });
                    }
                    last = Instant::now();
                }
                // The outcome is unknown. Continue with the next number through the next router.
                failure => {
                    self.written().failures.push(format!("{failure:?}"));
                    router_host = *router_hosts.next().expect("there is a host");
                }
            }
            std::thread::sleep(rest_after(sent_at.elapsed(), WRITE_INTERVAL) + self.platform.client_delay);
        }
    }

    /// Waits until a write that starts after this call is acknowledged.
    pub fn wait_for_new_write(&self, limit: Duration) -> anyhow::Result<()> {
        let count = || self.written().acknowledged.len();
        let before = count();
        // The first one may already have been in flight.
        wait_until(limit, "more writes are acknowledged", || if count() > before + 1 { Ok(()) } else { Err(()) })
    }
}

impl WriteLog {
    /// The acknowledged writes that are not there.
    pub fn lost(&self, platform: &Platform, app: &App) -> anyhow::Result<Vec<u64>> {
        let releases = platform.call(Method::GET, &format!("/apps/{}/releases", app.id), Value::Null)?;
        let releases: Vec<Release> = serde_json::from_value(releases).context("read the releases")?;
        let stored: std::collections::BTreeSet<u64> =
            releases.iter().filter_map(|release| release.env.get(NUMBER)?.parse().ok()).collect();
        Ok(self.acknowledged.iter().copied().filter(|number| !stored.contains(number)).collect())
    }
}
