//! Sends requests continuously while a test does something else.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::StatusCode;
use parking_lot::Mutex;

use crate::Platform;

const CLIENTS: usize = 4;
/// The pause between two requests of one client.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
const MAX_REST_INTERVAL: Duration = Duration::from_millis(200);

/// The results of the requests.
#[derive(Debug, Default)]
pub struct Load {
    pub succeeded: usize,
    pub failed: Vec<Failure>,
}

/// A request that did not get status 200.
#[derive(Debug)]
pub struct Failure {
    pub sent_at: Instant,
    pub at: Instant,
    pub error: String,
}

impl Load {
    /// From the first failure to the last.
    pub fn outage(&self) -> Duration {
        let times = || self.failed.iter().map(|failure| failure.at);
        times().max().zip(times().min()).map_or(Duration::ZERO, |(last, first)| last.duration_since(first))
    }
}

/// Sends requests to the app `name` while `work` runs.
pub fn under_load<T: Send>(platform: &Platform, name: &str, work: impl FnOnce() -> T + Send) -> (T, Load) {
    under_load_via(platform, &[0], name, work)
}

/// Like [`under_load`], but through the routers of these hosts.
pub fn under_load_via<T: Send>(
    platform: &Platform,
    router_hosts: &[usize],
    name: &str,
    work: impl FnOnce() -> T + Send,
) -> (T, Load) {
    let stop = &AtomicBool::new(false);
    let load = &Mutex::new(Load::default());
    let send_requests = |router_host: usize| {
        while !stop.load(Ordering::Relaxed) {
            let sent_at = Instant::now();
            let response = platform.get_via(router_host, name, "/");
            let at = Instant::now();
            let mut load = load.lock();
            match response {
                Ok(response) if response.status == StatusCode::OK => load.succeeded += 1,
                Ok(response) => {
                    load.failed.push(Failure {
                        sent_at,
                        at,
                        error: format!("{} {}", response.status, response.text()),
                    });
                }
                Err(err) => load.failed.push(Failure { sent_at, at, error: format!("{err:#}") }),
            }
            drop(load);
            std::thread::sleep(rest_after(at - sent_at, REQUEST_INTERVAL) + platform.client_delay);
        }
    };
    let result = std::thread::scope(|scope| {
        let clients = u32::try_from(CLIENTS.max(router_hosts.len())).expect("a cluster has few hosts");
        for (client, router_host) in (0..clients).zip(router_hosts.iter().copied().cycle()) {
            scope.spawn(move || {
                // Clients that rest at the same time would miss a short outage.
                std::thread::sleep(platform.client_delay * client / clients);
                send_requests(router_host);
            });
        }
        // Also when `work` panics.
        let _stop = StopOnDrop(stop);
        work()
    });
    (result, std::mem::take(&mut load.lock()))
}

/// The clients of a test keep about one request in flight between them. More would only take the processor from the
/// unoptimised cluster that they observe. The clients of a benchmark do not slow down.
pub(crate) fn rest_after(request_time: Duration, at_least: Duration) -> Duration {
    if cfg!(debug_assertions) { (request_time * 3).clamp(at_least, MAX_REST_INTERVAL) } else { at_least }
}

/// Sets a stop flag when dropped.
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
