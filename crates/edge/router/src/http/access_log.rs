//! Records a finished request in the access log and the metrics.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderValue, Method, Request, StatusCode};
use tracing::info;

use crate::backend::Upload;
use crate::backend::health::{Backend, InFlight};
use crate::demand::CountedRequest;
use crate::http::host_and_request_id::host;
use crate::http::tunnel::Traffic;
use crate::metrics::RouteMetrics;

/// A routed request. It is recorded on drop, when the response is fully sent or aborted.
pub(crate) struct RequestRecord {
    start: Instant,
    metrics: RouteMetrics,
    /// 499 until there is a response: an earlier drop means that the client disconnected.
    pub(crate) status: StatusCode,
    pub(crate) in_flight: Option<InFlight>,
    /// Set if the request keeps its app awake, or counts for its autoscaling.
    pub(crate) counted: Option<CountedRequest>,
    upload: Option<Rc<Upload>>,
    received: u64,
    pub(crate) sent: u64,
    log_entry: Option<Box<AccessLogEntry>>,
}

pub(crate) struct AccessLogEntry {
    /// The entry goes to the router's own log.
    pub(crate) is_for_router: bool,
    /// The app whose log gets a line.
    pub(crate) app: Option<Arc<str>>,
    pub(crate) client: SocketAddr,
    pub(crate) host: String,
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) request_id: HeaderValue,
    pub(crate) service: Arc<str>,
    pub(crate) reused: bool,
    pub(crate) location: Option<HeaderValue>,
    /// Time from the start of the request until a new connection was established, if one was.
    pub(crate) connect: Option<Duration>,
    /// Time from the start of the request until the response head arrived.
    pub(crate) first_byte: Option<Duration>,
}

impl RequestRecord {
    pub(crate) fn new(
        metrics: &RouteMetrics,
        upload: Option<Rc<Upload>>,
        log_entry: Option<Box<AccessLogEntry>>,
    ) -> Self {
        metrics.start();
        Self {
            start: Instant::now(),
            metrics: metrics.clone(),
            status: StatusCode::from_u16(499).expect("499 is a status"),
            in_flight: None,
            counted: None,
            upload,
            received: 0,
            sent: 0,
            log_entry,
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Adds the bytes that a tunnel carried.
    pub(crate) fn record_tunnel_traffic(&mut self, traffic: &Traffic) {
        self.received += traffic.to_backend.get();
        self.sent += traffic.to_client.get();
    }

    /// Records that a new backend connection is established.
    pub(crate) fn record_connect(&mut self) {
        if let Some(log_entry) = &mut self.log_entry {
            log_entry.connect = Some(self.start.elapsed());
        }
    }

    /// Records that the response head has arrived.
    pub(crate) fn record_response_head(&mut self) {
        if let Some(log_entry) = &mut self.log_entry {
            log_entry.first_byte = Some(self.start.elapsed());
        }
    }

    pub(crate) fn record_location(&mut self, location: Option<&HeaderValue>) {
        if let Some(log_entry) = &mut self.log_entry {
            log_entry.location = location.cloned();
        }
    }

    pub(crate) fn record_connection_reuse(&mut self, reused: bool) {
        if let Some(log_entry) = &mut self.log_entry {
            log_entry.reused = reused;
        }
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        let elapsed = self.start.elapsed();
        let received = self.received + self.upload.as_ref().map_or(0, |upload| upload.bytes());
        self.metrics.finish(self.status, elapsed, received, self.sent);
        if let Some(log_entry) = &self.log_entry {
            let backend = self.in_flight.as_ref().map(|in_flight| &*in_flight.0);
            log_entry.write(self.status, backend, received, self.sent, elapsed);
        }
    }
}

impl AccessLogEntry {
    pub(crate) fn new<B>(client: SocketAddr, service: &Arc<str>, request: &Request<B>) -> Self {
        Self {
            is_for_router: true,
            app: None,
            client,
            host: host(request).to_owned(),
            method: request.method().clone(),
            path: request.uri().path().to_owned(),
            request_id: HeaderValue::from_static(""),
            service: Arc::clone(service),
            reused: false,
            location: None,
            connect: None,
            first_byte: None,
        }
    }

    /// Writes the entry of a finished request. `received` and `sent` count bytes.
    pub(crate) fn write(
        &self,
        status: StatusCode,
        backend: Option<&Backend>,
        received: u64,
        sent: u64,
        elapsed: Duration,
    ) {
        if let Some(app) = &self.app {
            let Self { method, host, path, .. } = self;
            let (status, millis, client) = (status.as_u16(), elapsed.as_millis(), self.client.ip().to_canonical());
            flynn_app_log::write(
                app,
                format!("{status} {method} {host}{path} in {millis} ms, {sent} bytes to {client}"),
            );
        }
        if !self.is_for_router {
            return;
        }

        info!(
            target: "flynn_router::access",
            service = &*self.service,
            request_id = self.request_id.to_str().unwrap_or_default(),
            client_addr = %self.client,
            host = self.host,
            path = self.path,
            method = %self.method,
            location = self.location.as_ref().and_then(|location| location.to_str().ok()),
            connect = self.connect.map(tracing::field::debug),
            read_res_first_byte = self.first_byte.map(tracing::field::debug),
            status = status.as_u16(),
            job.id = backend.map(|backend| &*backend.instance.job_id),
            addr = backend.map(|backend| backend.address.to_string()),
            conn_reused = self.reused,
            received_bytes = received,
            sent_bytes = sent,
            duration = ?elapsed,
            "request complete"
        );
    }
}
