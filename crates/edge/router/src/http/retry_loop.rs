//! Sends one request to a backend, and retries where [`retry::decide`] allows it.

use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::discoverd::CONTROLLER_SERVICE;
use flynn_types::error::with_causes;
use http::header::CONNECTION;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode};
use tokio::time::Instant;
use tracing::warn;

use crate::backend::health::{Backend, BackendFailure, InFlight};
use crate::backend::{
    BackendBody, IDLE_THRESHOLD, Lease, POLL_INTERVAL, PoolReturn, SendError, StaleCheck, Upload, UploadFailure,
    eject_as_hung, suspend_keep_alive_when_silent, wait_until_hung, wait_until_unreachable,
};
use crate::http::access_log::RequestRecord;
use crate::http::error_page::Reason;
use crate::http::hold;
use crate::http::retry::{self, Attempt, BackendVerdict, FailureKind};
use crate::validated_route::{BackendProtocol, HttpRoute};
use crate::watchdog::Activity;
use crate::worker_context::Worker;

/// A request that must not be retried elsewhere fails after this many `backend_silence` periods without its host, which may
/// only be cut off briefly.
const UNREACHABLE_TIMEOUT_FACTOR: u32 = 2;
/// The same for a controller, if another one can serve the client's next attempt. This allows for one more failed connection.
const UNREACHABLE_CONTROLLER_TIMEOUT: Duration = Duration::from_millis(1500);

/// The inputs that all attempts of one request share.
pub(super) struct RetryLoop<'a> {
    pub(super) worker: &'a Rc<Worker>,
    pub(super) route: &'a HttpRoute,
    pub(super) upload: &'a Rc<Upload>,
    pub(super) pinned: Option<SocketAddr>,
    pub(super) upgrade: bool,
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error(transparent)]
    Failed(#[from] SendError),
    #[error("no response came in time")]
    Timeout,
    #[error("the backend hangs")]
    Hung,
    #[error("the backend's host is unreachable")]
    Unreachable,
    #[error("the backend switched protocols without an upgrade request")]
    UnexpectedUpgrade,
}

impl AttemptError {
    fn kind(&self) -> FailureKind {
        match self {
            Self::Failed(SendError::Unsent(_)) => FailureKind::Unsent,
            Self::Failed(SendError::Refused(_)) => FailureKind::Refused,
            Self::Failed(SendError::Broken(_)) => FailureKind::Broken,
            Self::Hung => FailureKind::Hung,
            Self::Timeout | Self::Unreachable | Self::UnexpectedUpgrade => FailureKind::Final,
        }
    }
}

impl RetryLoop<'_> {
    /// Returns the response and the address of the backend that sent it.
    pub(super) async fn run(
        &self,
        head: &mut Parts,
        record: &mut RequestRecord,
    ) -> Result<(Response<BackendBody>, SocketAddr), Reason> {
        let mut tried: Vec<u64> = Vec::new();
        let mut retries = 0;
        let mut was_sent = false;
        let mut only_fresh = !self.route.keep_alive || self.upgrade;
        let mut keep_alive = !only_fresh;
        let stale_check = if head.method.is_safe() { StaleCheck::Cached } else { StaleCheck::Syscall };
        loop {
            let Some(in_flight) = self.choose(&tried) else {
                let (shared, service) = (&self.worker.shared, &self.route.service);
                // The drain of the last backend must not wait for this request.
                record.in_flight.take_if(|_| !was_sent);
                Box::pin(hold::wait_for_backend(shared, service, record, !tried.is_empty(), was_sent)).await?;
                tried.clear();
                continue;
            };
            let backend = Arc::clone(&in_flight.0);
            if self.route.protocol == BackendProtocol::Http1 && !self.upgrade {
                keep_alive &= backend.grant_keep_alive();
                if !keep_alive {
                    only_fresh = true;
                    head.headers.insert(CONNECTION, HeaderValue::from_static("close"));
                }
            }
            let pooled = if only_fresh {
                None
            } else {
                Lease::pooled(&self.worker.pool, &backend, self.route.protocol, stale_check)
            };
            let reused = pooled.is_some();
            let connected = match pooled {
                Some(lease) => Some(lease),
                // Rare steps are boxed, so that the future of each request stays small.
                None => Box::pin(self.connect(&backend, &tried, only_fresh, record)).await,
            };
            let Some(lease) = connected else {
                tried.push(backend.id);
                continue;
            };
            record.in_flight = Some(in_flight);
            record.record_connection_reuse(reused);
            let attempt =
                Attempt { method: &head.method, protocol: self.route.protocol, upgrade: self.upgrade, reused, retries };
            let failure = match self.send(lease, head, &backend, &tried, &attempt, keep_alive).await {
                Ok(response) => {
                    backend.record_success();
                    self.worker.heartbeat.set_activity(Activity::Response);
                    record.record_response_head();
                    return Ok((response, backend.address));
                }
                Err(failure) => failure,
            };
            if let Some(failure) = self.upload.failure() {
                return Err(self.client_failed(failure, &backend));
            }
            let decision = retry::decide(&attempt, failure.kind(), self.upload.is_started());
            match decision.backend {
                BackendVerdict::Keep => {}
                BackendVerdict::Skip => tried.push(backend.id),
                BackendVerdict::Penalize => {
                    backend.record_failure(BackendFailure::Response);
                    tried.push(backend.id);
                }
            }
            if !decision.retry {
                self.log_final_error(&backend, &with_causes(&failure), retries, 503);
                return Err(Reason::Unavailable);
            }
            // A multiplexed connection stays in use when one of its streams fails.
            only_fresh |= self.route.protocol == BackendProtocol::Http1;
            // A kept connection also breaks when its job has ended in the meantime.
            was_sent |= !reused;
            retries += 1;
            self.worker.shared.metrics.requests_resent.inc();
        }
    }

    /// Logs and counts a failed upload, and returns the reason for the error response.
    fn client_failed(&self, failure: UploadFailure, backend: &Backend) -> Reason {
        let aborts = &self.worker.shared.metrics.client_aborts;
        let (reason, err) = match failure {
            UploadFailure::Broken => (Reason::ClientGone, "the client went away"),
            UploadFailure::TooLarge => {
                aborts.large_body.inc();
                (Reason::BodyTooLarge, "the body is longer than the route allows")
            }
            UploadFailure::TooSlow => {
                aborts.slow_body.inc();
                (Reason::BodyTooSlow, "the body came too slowly")
            }
        };
        self.log_final_error(backend, err, 0, reason.status().as_u16());
        reason
    }

    fn log_final_error(&self, backend: &Backend, err: &str, attempt: usize, status: u16) {
        let service = &*self.route.service.name;
        let job_id = &*backend.instance.job_id;
        warn!(service, job.id = job_id, addr = %backend.address, err, attempt, status, "unretriable request error");
    }

    /// The next backend to try.
    fn choose(&self, tried: &[u64]) -> Option<InFlight> {
        // An upgrade may try every backend.
        if !self.upgrade && tried.len() >= self.worker.shared.settings.limits.attempts {
            return None;
        }
        self.route.service.choose(self.route.leader, self.pinned, tried)
    }

    async fn connect(
        &self,
        backend: &Arc<Backend>,
        tried: &[u64],
        dedicated: bool,
        record: &mut RequestRecord,
    ) -> Option<Lease> {
        let attempt = tried.len();
        let is_only_backend =
            attempt == 0 && !self.route.service.has_other_healthy(self.route.leader, tried, backend.id);
        let timeout = self.worker.shared.settings.limits.dial_timeout(is_only_backend);
        match Lease::open(&self.worker.pool, backend, self.route.protocol, dedicated, timeout).await {
            Ok(lease) => {
                record.record_connect();
                Some(lease)
            }
            Err(err) => {
                backend.record_failure(BackendFailure::Connect);
                self.worker.shared.metrics.dials_failed.inc();
                let service = &*self.route.service.name;
                let job_id = &*backend.instance.job_id;
                warn!(service, job.id = job_id, addr = %backend.address, %err, attempt, "retriable dial error");
                None
            }
        }
    }

    /// Sends the request and waits for the head of its response.
    async fn send(
        &self,
        lease: Lease,
        head: &Parts,
        backend: &Arc<Backend>,
        tried: &[u64],
        attempt: &Attempt<'_>,
        keep_alive: bool,
    ) -> Result<Response<BackendBody>, AttemptError> {
        let may_abandon = attempt.may_abandon() && !self.upload.is_started();
        let limits = &self.worker.shared.settings.limits;
        let start = Instant::now();
        let silence =
            Some(limits.backend_silence).filter(|silence| !silence.is_zero() && *silence < limits.response_head);
        let pool_return = || PoolReturn { pool: Rc::clone(&self.worker.pool), backend: Arc::clone(backend) };
        let pool_return = keep_alive.then(pool_return);
        let mut response = pin!(lease.send(head, self.upload, pool_return));
        // Nearly all responses arrive before this first timeout, so they need only one timer.
        let first = IDLE_THRESHOLD.min(limits.response_head).min(silence.unwrap_or(IDLE_THRESHOLD));
        let response = match tokio::time::timeout_at(start + first, response.as_mut()).await {
            Ok(response) => response,
            Err(_) => tokio::select! {
                biased;
                response = response.as_mut() => response,
                () = Box::pin(self.wait_until_overdue(start + limits.response_head, limits.response_head)) => return Err(AttemptError::Timeout),
                reason = Box::pin(self.wait_until_hopeless(backend, tried, may_abandon, silence.map(|silence| start + silence))) => return Err(reason),
                never = Box::pin(self.unblock(backend, attempt)) => match never {},
            },
        };
        match response {
            Ok(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS && !self.upgrade => {
                Err(AttemptError::UnexpectedUpgrade)
            }
            response => Ok(response?),
        }
    }

    /// Frees a backend that may be waiting on an idle connection instead of this attempt's new one.
    async fn unblock(&self, backend: &Backend, attempt: &Attempt<'_>) -> ! {
        if attempt.protocol == BackendProtocol::Http1 && !attempt.reused {
            suspend_keep_alive_when_silent(backend, &self.worker.shared).await;
        }
        std::future::pending().await
    }

    /// Waits until the backend is unreachable, or hangs while the request may move to another one.
    async fn wait_until_hopeless(
        &self,
        backend: &Arc<Backend>,
        tried: &[u64],
        may_abandon: bool,
        probe_at: Option<Instant>,
    ) -> AttemptError {
        let limits = &self.worker.shared.settings.limits;
        let Some(probe_at) = probe_at else { return std::future::pending().await };
        if !may_abandon {
            let service = &self.route.service;
            let timeout = limits.backend_silence * UNREACHABLE_TIMEOUT_FACTOR;
            wait_until_unreachable(backend, limits, timeout.min(UNREACHABLE_CONTROLLER_TIMEOUT)).await;

            let has_other_controller =
                *service.name == *CONTROLLER_SERVICE && service.has_other_healthy(self.route.leader, tried, backend.id);
            if has_other_controller {
                eject_as_hung(backend, limits);
            } else {
                wait_until_unreachable(backend, limits, timeout).await;
            }
            return AttemptError::Unreachable;
        }
        loop {
            let hung = async {
                tokio::time::sleep_until(probe_at).await;
                wait_until_hung(backend, limits).await;
            };
            tokio::select! {
                () = wait_until_unreachable(backend, limits, Duration::ZERO) => eject_as_hung(backend, limits),
                () = hung => {}
            }
            if self.route.service.has_other_healthy(self.route.leader, tried, backend.id) {
                return AttemptError::Hung;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the response is overdue. The timeout restarts whenever the backend consumes part of the request, and
    /// does not run while the client is the slow side.
    async fn wait_until_overdue(&self, mut end: Instant, limit: Duration) {
        loop {
            tokio::time::sleep_until(end).await;
            end = self.upload.waiting_for_backend_since().unwrap_or_else(Instant::now) + limit;
            if end <= Instant::now() {
                return;
            }
        }
    }
}
