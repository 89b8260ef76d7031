//! Sends one request to a backend, and retries where [`retry::decide`] allows it.

use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::error::with_causes;
use http::header::CONNECTION;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode};
use tokio::time::Instant;
use tracing::warn;

use crate::backend::{
    BackendBody, IDLE_THRESHOLD, Lease, NoAnswer, POLL_INTERVAL, PoolReturn, Upload, UploadFailure, pass_over,
    wait_until_hung, wait_until_unreachable,
};
use crate::context::Worker;
use crate::http::page::Reason;
use crate::http::record::Record;
use crate::http::retry::{self, Attempt, BackendVerdict, FailureKind};
use crate::route::{BackendProtocol, HttpRoute};
use crate::service::{Backend, InFlight};
use crate::watchdog::Activity;

/// A request that must not be retried elsewhere fails after this many `backend_silence` periods without its host, which may
/// only be cut off briefly.
const UNREACHABLE_TIMEOUT_FACTOR: u32 = 2;

/// The inputs that all attempts of one request share.
pub(super) struct Attempts<'a> {
    pub(super) worker: &'a Rc<Worker>,
    pub(super) route: &'a HttpRoute,
    pub(super) upload: &'a Rc<Upload>,
    pub(super) pinned: Option<SocketAddr>,
    pub(super) upgrade: bool,
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
enum NoResponse {
    #[error(transparent)]
    Failed(#[from] NoAnswer),
    #[error("no response came in time")]
    Silent,
    #[error("the backend hangs")]
    Stuck,
    #[error("the backend's host is gone")]
    Away,
    #[error("the response changes the protocol, which nobody asked for")]
    Switched,
}

impl NoResponse {
    fn kind(&self) -> FailureKind {
        match self {
            Self::Failed(NoAnswer::Unsent(_)) => FailureKind::Unsent,
            Self::Failed(NoAnswer::Refused(_)) => FailureKind::Refused,
            Self::Failed(NoAnswer::Broken(_)) => FailureKind::Broken,
            Self::Stuck => FailureKind::Hung,
            Self::Silent | Self::Away | Self::Switched => FailureKind::Final,
        }
    }
}

impl Attempts<'_> {
    /// Returns the response and the address of the backend that sent it.
    pub(super) async fn run(
        &self,
        mut head: Parts,
        record: &mut Record,
    ) -> Result<(Response<BackendBody>, SocketAddr), Reason> {
        let mut tried: Vec<u64> = Vec::new();
        let (mut resent, mut only_fresh) = (0, !self.route.keep_alive || self.upgrade);
        if !self.route.keep_alive && !self.upgrade && self.route.protocol == BackendProtocol::Http1 {
            head.headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        loop {
            let in_flight = self.choose(&tried)?;
            let backend = Arc::clone(&in_flight.0);
            let mut pooled = if only_fresh {
                None
            } else {
                Lease::pooled(&self.worker.pool, &backend, self.route.protocol, !head.method.is_safe())
            };
            // A request that cannot be abandoned must not wait on a dead host. Only a new connection proves that the
            // host is reachable.
            if self.route.protocol == BackendProtocol::Http1
                && !head.method.is_safe()
                && backend.quiet_for() >= IDLE_THRESHOLD
            {
                pooled = None;
            }
            let reused = pooled.is_some();
            let connected = match pooled {
                Some(lease) => Some(lease),
                None => self.connect(&backend, tried.len(), only_fresh, record).await,
            };
            let Some(lease) = connected else {
                tried.push(backend.id);
                continue;
            };
            record.in_flight = Some(in_flight);
            record.used_connection(reused);
            let attempt = Attempt {
                method: &head.method,
                protocol: self.route.protocol,
                upgrade: self.upgrade,
                reused,
                retries: resent,
            };
            let movable = attempt.may_abandon() && !self.upload.is_started();
            let failure = match self.send(lease, &head, &backend, &tried, movable).await {
                Ok(response) => {
                    backend.succeeded();
                    self.worker.pulse.note(Activity::Response);
                    record.answered();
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
                    backend.failed(true);
                    tried.push(backend.id);
                }
            }
            if !decision.retry {
                self.give_up(&backend, &with_causes(&failure), resent, 503);
                return Err(Reason::Unavailable);
            }
            // A multiplexed connection stays in use when one of its streams fails.
            (resent, only_fresh) = (resent + 1, self.route.protocol == BackendProtocol::Http1 || only_fresh);
            self.worker.shared.metrics.requests_resent.inc();
        }
    }

    /// Logs and counts a failed upload, and returns the reason for the error response.
    fn client_failed(&self, failure: UploadFailure, backend: &Backend) -> Reason {
        let ended = &self.worker.shared.metrics.clients_ended;
        let (reason, err) = match failure {
            UploadFailure::Broken => (Reason::ClientGone, "the client went away"),
            UploadFailure::TooLarge => {
                ended.large_body.inc();
                (Reason::BodyTooLarge, "the body is longer than the route allows")
            }
            UploadFailure::TooSlow => {
                ended.slow_body.inc();
                (Reason::BodyTooSlow, "the body came too slowly")
            }
        };
        self.give_up(backend, err, 0, reason.status().as_u16());
        reason
    }

    fn give_up(&self, backend: &Backend, err: &str, attempt: usize, status: u16) {
        let (service, job_id) = (&*self.route.service.name, &*backend.instance.job_id);
        warn!(service, job.id = job_id, addr = %backend.address, err, attempt, status, "unretriable request error");
    }

    /// The next backend to try.
    fn choose(&self, tried: &[u64]) -> Result<InFlight, Reason> {
        // An upgrade may try every backend.
        if !self.upgrade && tried.len() >= self.worker.shared.settings.limits.attempts {
            return Err(Reason::Unavailable);
        }
        self.route.service.choose(self.route.leader, self.pinned, tried).ok_or(Reason::Unavailable)
    }

    async fn connect(&self, backend: &Arc<Backend>, attempt: usize, own: bool, record: &mut Record) -> Option<Lease> {
        let timeout = self.worker.shared.settings.limits.dial;
        match Lease::open(&self.worker.pool, backend, self.route.protocol, own, timeout).await {
            Ok(lease) => {
                record.connected();
                Some(lease)
            }
            Err(err) => {
                backend.failed(false);
                self.worker.shared.metrics.dials_failed.inc();
                let (service, job_id) = (&*self.route.service.name, &*backend.instance.job_id);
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
        movable: bool,
    ) -> Result<Response<BackendBody>, NoResponse> {
        let (limits, begin) = (&self.worker.shared.settings.limits, Instant::now());
        let silence =
            Some(limits.backend_silence).filter(|silence| !silence.is_zero() && *silence < limits.response_head);
        let home = || PoolReturn { pool: Rc::clone(&self.worker.pool), backend: Arc::clone(backend) };
        let home = (self.route.keep_alive && !self.upgrade).then(home);
        let mut response = pin!(lease.send(head, self.upload, home));
        // Nearly all responses arrive before this first timeout, so they need only one timer.
        let first = IDLE_THRESHOLD.min(limits.response_head).min(silence.unwrap_or(IDLE_THRESHOLD));
        let response = match tokio::time::timeout(first, response.as_mut()).await {
            Ok(response) => response,
            Err(_) => tokio::select! {
                biased;
                response = response.as_mut() => response,
                () = self.overdue(begin + limits.response_head, limits.response_head) => return Err(NoResponse::Silent),
                reason = self.wait_until_hopeless(backend, tried, movable, silence.map(|silence| begin + silence)) => return Err(reason),
            },
        };
        match response {
            Ok(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS && !self.upgrade => {
                Err(NoResponse::Switched)
            }
            response => Ok(response?),
        }
    }

    /// Waits until the backend is unreachable, or hangs while the request may move to another one.
    async fn wait_until_hopeless(
        &self,
        backend: &Arc<Backend>,
        tried: &[u64],
        movable: bool,
        patient_until: Option<Instant>,
    ) -> NoResponse {
        let limits = &self.worker.shared.settings.limits;
        let Some(patient_until) = patient_until else { return std::future::pending().await };
        if !movable {
            wait_until_unreachable(backend, limits, limits.backend_silence * UNREACHABLE_TIMEOUT_FACTOR).await;
            return NoResponse::Away;
        }
        loop {
            let hung = async {
                tokio::time::sleep_until(patient_until).await;
                wait_until_hung(backend, limits).await;
            };
            tokio::select! {
                () = wait_until_unreachable(backend, limits, Duration::ZERO) => pass_over(backend, limits),
                () = hung => {}
            }
            if self.route.service.has_other(self.route.leader, tried, backend.id) {
                return NoResponse::Stuck;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the response is overdue. The timeout restarts whenever the backend consumes part of the request, and
    /// does not run while the client is the slow side.
    async fn overdue(&self, mut end: Instant, limit: Duration) {
        loop {
            tokio::time::sleep_until(end).await;
            end = self.upload.backend_since().unwrap_or_else(Instant::now) + limit;
            if end <= Instant::now() {
                return;
            }
        }
    }
}
