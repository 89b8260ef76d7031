//! The state that all requests of one client connection share.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;

use crate::context::Worker;
use crate::guard::{ConnectionState, RequestGuard};
use crate::headers::Via;
use crate::http::body::ResponseBody;
use crate::http::page::{Reason, page};
use crate::http::record::{Line, Record};
use crate::http::request::request_id;
use crate::http::stalls::Stalls;
use crate::route::HttpRoute;

pub(crate) struct ConnectionContext {
    pub(crate) worker: Rc<Worker>,
    pub(crate) origin: Rc<Origin>,
    pub(crate) connection_state: Arc<ConnectionState>,
    /// Set for HTTP/2 only.
    pub(crate) stalls: Option<Rc<Stalls>>,
}

/// Where requests of a connection come from.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) via: Via,
    pub(crate) peer: SocketAddr,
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
    pub(super) fn own_answer(
        &self,
        reason: Reason,
        route: Option<&HttpRoute>,
        request: &Request<Incoming>,
        busy: RequestGuard,
    ) -> Response<ResponseBody> {
        let id = request_id(request.headers());
        let nobody = || Arc::from("");
        let is_logged = self.worker.shared.settings.access_log && !matches!(reason, Reason::Refused(_));
        let service = route.map_or_else(nobody, |route| Arc::clone(&route.service.name));
        let line = is_logged.then(|| Line { request_id: id.clone(), ..Line::new(self.origin.peer, &service, request) });
        match (route, line) {
            (Some(route), line) => {
                let mut record = Record::new(&route.metrics, None, line.map(Box::new));
                record.status = reason.status();
            }
            (None, Some(line)) => line.write(reason.status(), None, (0, 0), Duration::ZERO),
            (None, None) => {}
        }
        self.page(reason, request.headers().get(ACCEPT), &id, busy)
    }

    /// Returns the request's access log entry, or `None` if the log is disabled.
    pub(super) fn line(&self, route: &HttpRoute, request: &Request<Incoming>) -> Option<Box<Line>> {
        let is_logged = self.worker.shared.settings.access_log;
        is_logged.then(|| Box::new(Line::new(self.origin.peer, &route.service.name, request)))
    }

    pub(super) fn page(
        &self,
        reason: Reason,
        accept: Option<&HeaderValue>,
        request_id: &HeaderValue,
        busy: RequestGuard,
    ) -> Response<ResponseBody> {
        let unavailable = self.worker.shared.settings.unavailable_page.as_ref().map(|page| &page.0);
        page(reason, accept, request_id, unavailable).map(|bytes: Bytes| ResponseBody::page(bytes, busy))
    }
}
