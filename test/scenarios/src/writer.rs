//! Somebody who writes through the API all the time while something else is done.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use flynn_harness::wait_until;
use flynn_types::controller::{App, Release};
use http::Method;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

use crate::Platform;

/// Between two writes, and after one that failed: a rate.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// Variable of the releases that holds their number.
const NUMBER: &str = "NUMBER";

/// Writes numbers, each as a release of its own that never runs, so that each can be looked for.
#[derive(Debug)]
pub struct Writer<'a> {
    platform: &'a Platform,
    app: &'a App,
    /// The hosts whose routers are asked.
    doors: &'a [usize],
    written: Mutex<Written>,
    ended: AtomicBool,
}

/// What a writer was told.
#[derive(Clone, Debug, Default)]
pub struct Written {
    pub acknowledged: Vec<u64>,
    /// The longest time between two acknowledged writes.
    pub longest_pause: Duration,
}

/// Writes while `work` is done, through the routers of these hosts in turn.
pub fn while_writing<T: Send>(
    platform: &Platform,
    app: &App,
    doors: &[usize],
    work: impl FnOnce(&Writer<'_>) -> T + Send,
) -> (T, Written) {
    let writer = Writer { platform, app, doors, written: Mutex::default(), ended: AtomicBool::new(false) };
    let done = std::thread::scope(|scope| {
        scope.spawn(|| writer.write());
        // Also when `work` panics.
        let _end = End(&writer.ended);
        work(&writer)
    });
    (done, writer.written.into_inner())
}

struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Writer<'_> {
    fn written(&self) -> MutexGuard<'_, Written> {
        self.written.lock()
    }

    fn write(&self) {
        let (mut doors, mut number, mut last) = (self.doors.iter().cycle(), 0, Instant::now());
        let mut door = *doors.next().expect("there is a host");
        while !self.ended.load(Ordering::Relaxed) {
            number += 1;
            let body = json!({"app_id": self.app.id, "env": {NUMBER: number.to_string()}});
            match self.platform.api_by(door, Method::POST, "/releases", Some(&body)) {
                Ok(answer) if answer.status.is_success() => {
                    let mut written = self.written();
                    written.acknowledged.push(number);
                    written.longest_pause = written.longest_pause.max(last.elapsed());
                    last = Instant::now();
                }
                // What became of it nobody knows: the next one has another number, and may find another host.
                _ => door = *doors.next().expect("there is a host"),
            }
            std::thread::sleep(WRITE_INTERVAL);
        }
    }

    /// Waits until writes are acknowledged that begin now.
    pub fn wait_more(&self, limit: Duration) -> anyhow::Result<()> {
        let count = || self.written().acknowledged.len();
        let before = count();
        // The first one may have been under way.
        wait_until(limit, "more writes are acknowledged", || if count() > before + 1 { Ok(()) } else { Err(()) })
    }
}

impl Written {
    /// The acknowledged writes that are not there.
    pub fn lost(&self, platform: &Platform, app: &App) -> anyhow::Result<Vec<u64>> {
        let releases = platform.call(Method::GET, &format!("/apps/{}/releases", app.id), Value::Null)?;
        let releases: Vec<Release> = serde_json::from_value(releases).context("read the releases")?;
        let there: std::collections::BTreeSet<u64> =
            releases.iter().filter_map(|release| release.env.get(NUMBER)?.parse().ok()).collect();
        Ok(self.acknowledged.iter().copied().filter(|number| !there.contains(number)).collect())
    }
}
