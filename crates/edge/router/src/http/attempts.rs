//! Trying backends for one request, again where that is safe.

use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::error::with_causes;
use http::header::CONNECTION;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use tokio::time::Instant;
use tracing::warn;

use crate::backend::{
    BackendBody, IDLE_THRESHOLD, Lease, NoAnswer, POLL_INTERVAL, PoolReturn, Upload, UploadFailure, pass_over,
    wait_until_hung, wait_until_unreachable,
};
use crate::http::page::Reason;
use crate::http::record::Record;
use crate::route::{BackendProtocol, HttpRoute};
use crate::service::{Backend, InFlight};
use crate::watchdog::Activity;
use crate::worker::Worker;

/// Requests that were sent and not answered are sent again so many times.
const RESENDS: usize = 2;
/// Requests that may not move wait for a host that is gone so many times as long as others for a backend that hangs: it may be
/// cut off for a moment only.
const UNREACHABLE_TIMEOUT_FACTOR: u32 = 2;

/// What is tried.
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

impl Attempts<'_> {
    /// The response, and who has given it.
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
                Lease::pooled(self.worker, &backend, self.route.protocol, !head.method.is_safe())
            };
            // What must not be sent twice waits for nobody: a new connection shows that the host is there, an old one does not.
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
            let repeatable = resent < RESENDS
                && !self.upgrade
                && (is_idempotent(&head.method) || self.route.protocol == BackendProtocol::H2c);
            // A request that a stopped process has may be carried out when it goes on, after newer ones: only what changes
            // nothing is sent elsewhere meanwhile.
            let movable = repeatable && !self.upload.is_started() && head.method.is_safe();
            let failure = match self.send(lease, &head, (&backend, &tried, movable)).await {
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
            // A refusal of one request says nothing against its backend.
            if let NoResponse::Stuck = failure {
                tried.push(backend.id);
            } else if !reused && !matches!(failure, NoResponse::Failed(NoAnswer::Refused(_))) {
                backend.failed(true);
                tried.push(backend.id);
            }
            // What was never looked at is sent again, and so is what changes nothing when it comes twice. Both on a new
            // connection.
            let may_repeat = match &failure {
                NoResponse::Failed(NoAnswer::Refused(_)) | NoResponse::Stuck => repeatable,
                NoResponse::Failed(NoAnswer::Unsent(_)) if reused => true,
                NoResponse::Failed(_) => repeatable && is_idempotent(&head.method),
                NoResponse::Silent | NoResponse::Away | NoResponse::Switched => false,
            };
            if !may_repeat || self.upload.is_started() {
                self.give_up(&backend, &with_causes(&failure), resent, 503);
                return Err(Reason::Unavailable);
            }
            // One that carries many requests is not left for the failure of one of them.
            (resent, only_fresh) = (resent + 1, self.route.protocol == BackendProtocol::Http1 || only_fresh);
            self.worker.shared.metrics.requests_resent.inc();
        }
    }

    /// The request's body did not come as it should.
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
        // An upgrade may try all there are.
        if !self.upgrade && tried.len() >= self.worker.shared.settings.limits.attempts {
            return Err(Reason::Unavailable);
        }
        self.route.service.choose(self.route.leader, self.pinned, tried).ok_or(Reason::Unavailable)
    }

    async fn connect(&self, backend: &Arc<Backend>, attempt: usize, own: bool, record: &mut Record) -> Option<Lease> {
        match Lease::open(self.worker, backend, self.route.protocol, own).await {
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
        (backend, tried, movable): (&Arc<Backend>, &[u64], bool),
    ) -> Result<Response<BackendBody>, NoResponse> {
        let (limits, begin) = (&self.worker.shared.settings.limits, Instant::now());
        let silence =
            Some(limits.backend_silence).filter(|silence| !silence.is_zero() && *silence < limits.response_head);
        let home = || PoolReturn { worker: Rc::clone(self.worker), backend: Arc::clone(backend) };
        let home = (self.route.keep_alive && !self.upgrade).then(home);
        let mut response = pin!(lease.send(head, self.upload, home));
        // One alarm for nearly all, which are answered by then.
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

    /// Ends when waiting for the backend is in vain: it is away, or hangs and the request may move to another one.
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
            let wait_until_hung = async {
                tokio::time::sleep_until(patient_until).await;
                wait_until_hung(backend, limits).await;
            };
            tokio::select! {
                () = wait_until_unreachable(backend, limits, Duration::ZERO) => pass_over(backend, limits),
                () = wait_until_hung => {}
            }
            if self.route.service.has_other(self.route.leader, tried, backend.id) {
                return NoResponse::Stuck;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Ends when the response is overdue. The limit begins whenever the backend has taken something of the request, which
    /// may take as long as its client likes.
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

/// Whether a request that comes twice does the same as one that comes once (RFC 9110 section 9.2.2).
fn is_idempotent(method: &Method) -> bool {
    [Method::GET, Method::HEAD, Method::OPTIONS, Method::TRACE, Method::PUT, Method::DELETE].contains(method)
}
