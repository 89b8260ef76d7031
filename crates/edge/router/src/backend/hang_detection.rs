//! Distinguishes a hung backend from one that is working on a slow request.
//!
//! The kernel still accepts connections for a stopped process. So if a request waits on a backend that has been silent
//! for a while, the router sends `OPTIONS *`, HTTP's "ping" (RFC 9110 section 9.3.7). Any response byte, or EOF, shows
//! that the process is alive.

use std::sync::{Arc, Weak};
use std::time::Duration;

use flynn_tasks::exponential_delay;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tracing::warn;

use super::dial;
use crate::backend::health::Backend;
use crate::settings::Limits;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a request checks the result of another request's probe.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Bounds of the interval between probes of a hung backend.
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until the backend is found to be hung. Probes it whenever it has been silent for too long.
pub(crate) async fn wait_until_hung(backend: &Arc<Backend>, limits: &Limits) {
    while !backend.is_hung() {
        let silence = backend.silent_for();
        if silence < limits.backend_silence {
            tokio::time::sleep(limits.backend_silence - silence).await;
            continue;
        }
        let Some(_probing) = backend.try_start_probe() else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        if probe(backend, limits).await {
            backend.mark_responsive();
            continue;
        }
        eject_as_hung(backend, limits);
    }
}

/// Marks the backend as hung, so that requests avoid it until it responds again.
pub(crate) fn eject_as_hung(backend: &Arc<Backend>, limits: &Limits) {
    if !backend.is_hung() {
        warn!(addr = %backend.address, job.id = &*backend.instance.job_id, "backend hangs");
        backend.mark_hung();
        tokio::task::spawn_local(probe_until_recovered(Arc::downgrade(backend), limits.clone()));
    }
}

/// Probes a hung backend until it responds or is removed.
async fn probe_until_recovered(backend: Weak<Backend>, limits: Limits) {
    for probes in 0.. {
        tokio::time::sleep(exponential_delay(MIN_PROBE_INTERVAL, MAX_PROBE_INTERVAL, probes)).await;
        let Some(backend) = backend.upgrade() else { return };
        if !backend.is_hung() {
            return;
        }
        if probe(&backend, &limits).await {
            return backend.mark_responsive();
        }
    }
}

/// Returns false only on a timeout. A backend that refuses connections is dead, not hung, and failed dials eject it.
async fn probe(backend: &Backend, limits: &Limits) -> bool {
    let exchange = async {
        let mut stream = dial(backend.address, limits.dial).await?;
        let request = format!("OPTIONS * HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", backend.address);
        stream.write_all(request.as_bytes()).await?;
        stream.read(&mut [0]).await
    };
    match tokio::time::timeout(PROBE_TIMEOUT, exchange).await {
        Ok(Err(err)) => err.kind() != std::io::ErrorKind::TimedOut,
        Ok(Ok(_)) => true,
        Err(_) => false,
    }
}
