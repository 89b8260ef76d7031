//! Holds a request until its sleeping app has a job.

use std::time::Duration;

use crate::http::access_log::RequestRecord;
use crate::http::error_page::Reason;
use crate::service_backends::Service;
use crate::shared_state::Shared;

/// The pause between two held requests. A server that has just started may have room for only five unaccepted connections.
const RELEASE_INTERVAL: Duration = Duration::from_millis(1);
/// The pause before backends that took no connection are tried again.
const REDIAL_DELAY: Duration = Duration::from_millis(250);

/// Waits until the service's backends are worth another try. Fails at once if the service does not sleep.
///
/// `has_tried` says that some backend has failed, and `was_sent` that a backend has got the request before it failed.
pub(super) async fn wait_for_backend(
    shared: &Shared,
    service: &Service,
    record: &RequestRecord,
    has_tried: bool,
    was_sent: bool,
) -> Result<(), Reason> {
    let limits = &shared.settings.limits;
    let meter = service.meter.get().filter(|meter| meter.holds_requests(limits.wake));
    let meter = meter.ok_or(Reason::Unavailable)?;

    // A monitor does not wake the app.
    let counted = record.counted.as_ref().ok_or(if has_tried { Reason::Unavailable } else { Reason::Asleep })?;
    counted.record_answer(false);

    // A request that crashes its job must not wait for the next job, and crash that one too.
    if was_sent {
        return Err(Reason::Unavailable);
    }

    let waiting = meter.begin_wait(limits.held_requests).ok_or(Reason::TooManyHeld)?;
    if waiting.is_first {
        shared.demand_reports.report_now();
    }

    let turn = async {
        if !service.members().backends.is_empty() {
            tokio::time::sleep(REDIAL_DELAY).await;
        }
        let _turn = meter.turnstile.lock().await;
        tokio::time::sleep(RELEASE_INTERVAL).await;
        service.wait_for_members().await;
    };
    tokio::time::timeout(limits.wake.saturating_sub(record.elapsed()), turn).await.map_err(|_| Reason::NotAwake)
}
