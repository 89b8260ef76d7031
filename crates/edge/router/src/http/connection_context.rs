//! The state that all requests of one client connection share.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;

use crate::guard::{ConnectionState, RequestGuard};
use crate::headers::Forwarded;
use crate::http::access_log::{AccessLogEntry, RequestRecord};
use crate::http::error_page::{Reason, page};
use crate::http::host_and_request_id::request_id;
use crate::http::response_body::ResponseBody;
use crate::http::stalled_streams::StalledStreamMonitor;
use crate::validated_route::HttpRoute;
use crate::worker_context::Worker;

pub(crate) struct ConnectionContext {
    pub(crate) worker: Rc<Worker>,
    pub(crate) origin: Rc<Origin>,
    pub(crate) connection_state: Arc<ConnectionState>,
    /// Set for HTTP/2 only.
    pub(crate) stall_monitor: Option<Rc<StalledStreamMonitor>>,
}

/// Where requests of a connection come from.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) via: Forwarded,
    pub(crate) peer: SocketAddr,
    /// Whether a PROXY header has named the peer.
    pub(crate) is_from_proxy_header: bool,
    /// The port under which the routing table stores this listener's routes.
    pub(crate) port_key: u16,
}

impl Origin {
    /// Whether the connection to us is encrypted.
    pub(crate) fn is_tls(&self) -> bool {
        self.via.proto == "https"
    }
}

impl ConnectionContext {
    /// Responds without a backend. Requests refused as malformed are not written to the access log.
    pub(super) fn local_response(
        &self,
        reason: Reason,
        route: Option<&HttpRoute>,
        request: &Request<Incoming>,
        guard: RequestGuard,
    ) -> Response<ResponseBody> {
        let id = request_id(request.headers());
        if let Some(route) = route {
            let log_entry = self.log_entry(route, request);
            let log_entry = log_entry.map(|entry| Box::new(AccessLogEntry { request_id: id.clone(), ..*entry }));
            RequestRecord::new(&route.metrics, None, log_entry).status = reason.status();
        } else if self.worker.shared.settings.access_log && !matches!(reason, Reason::Refused(_)) {
            let log_entry = AccessLogEntry {
                request_id: id.clone(),
                ..AccessLogEntry::new(self.origin.peer, &Arc::from(""), request)
            };
            log_entry.write(reason.status(), None, 0, 0, Duration::ZERO);
        }
        self.page(reason, request.headers().get(ACCEPT), &id, guard)
    }

    /// Returns the request's access log entry, or `None` if the log is disabled.
    pub(super) fn log_entry(&self, route: &HttpRoute, request: &Request<Incoming>) -> Option<Box<AccessLogEntry>> {
        let is_for_router = self.worker.shared.settings.access_log;
        let app = route.app_log.as_ref().filter(|log| log.logs_requests).map(|log| Arc::clone(&log.app));
        if !is_for_router && app.is_none() {
            return None;
        }
        Some(Box::new(AccessLogEntry {
            is_for_router,
            app,
            ..AccessLogEntry::new(self.origin.peer, &route.service.name, request)
        }))
    }

    pub(super) fn page(
        &self,
        reason: Reason,
        accept: Option<&HeaderValue>,
        request_id: &HeaderValue,
        guard: RequestGuard,
    ) -> Response<ResponseBody> {
        let unavailable = self.worker.shared.settings.unavailable_page.as_ref().map(|page| &page.0);
        page(reason, accept, request_id, unavailable).map(|bytes: Bytes| ResponseBody::page(bytes, guard))
    }
}
