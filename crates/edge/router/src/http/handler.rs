//! Handles one request: finds its route, then relays it, redirects it or responds with a page.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, LOCATION};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use hyper::body::Incoming;

use crate::guard::{MAX_HEADERS, REFUSED_METHOD, Refusal};
use crate::headers::{X_REQUEST_ID, offers_upgrade};
use crate::http::access_log::{AccessLogEntry, RequestRecord};
use crate::http::connection_context::ConnectionContext;
use crate::http::error_page::{HEALTH_PATH, Reason};
use crate::http::host_and_request_id::{host, request_id};
use crate::http::https_redirect::{STRICT_TRANSPORT_SECURITY, redirect};
use crate::http::relay::relay;
use crate::http::response_body::ResponseBody;
use crate::table::{DEFAULT_PORTS, host_name};
use crate::validated_route::HttpRoute;
use crate::watchdog::Activity;

/// Handles a request. Never fails: a request that cannot be relayed gets an error page.
pub(crate) async fn handle_request(context: &ConnectionContext, request: Request<Incoming>) -> Response<ResponseBody> {
    context.worker.heartbeat.set_activity(Activity::Request);
    let guard = context.connection_state.request();
    let (version, is_head) = (request.version(), request.method() == Method::HEAD);
    // The bytes after such a request are not validated, so no other request may follow.
    let is_last = offers_upgrade(request.headers());
    let mut response = match decide(context, &request) {
        Decision::Page(reason) => context.local_response(reason, None, &request, guard),
        Decision::PageOfRoute(route, reason) => context.local_response(reason, Some(&route), &request, guard),
        Decision::Challenge(body) => {
            text(StatusCode::OK, body, request_id(request.headers())).map(|body| ResponseBody::page(body, guard))
        }
        Decision::Redirect(route, location) => {
            let id = request_id(request.headers());
            let log_entry = context
                .log_entry(&route, &request)
                .map(|log_entry| Box::new(AccessLogEntry { request_id: id.clone(), ..*log_entry }));
            let mut response = text(StatusCode::PERMANENT_REDIRECT, Bytes::new(), id);
            response.headers_mut().insert(LOCATION, location);
            RequestRecord::new(&route.metrics, None, log_entry).status = response.status();
            response.map(|empty| ResponseBody::page(empty, guard))
        }
        Decision::Relay(route) => {
            let mut response = relay(context, &route, request, guard).await;
            if let Some(hsts) = route.hsts.as_ref().filter(|_| context.origin.is_tls()) {
                // The backend's own header takes precedence.
                response.headers_mut().entry(STRICT_TRANSPORT_SECURITY).or_insert_with(|| hsts.clone());
            }
            response
        }
    };
    if version < Version::HTTP_2 && (is_last || context.worker.shared.is_draining()) && response.status() != 101 {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if version == Version::HTTP_2 {
        // Error pages may set this header, which HTTP/2 forbids.
        response.headers_mut().remove(CONNECTION);
        // Over HTTP/1, hyper omits the body by itself.
        if is_head {
            response.body_mut().omit_page();
        }
    }
    response
}

enum Decision {
    Page(Reason),
    PageOfRoute(Arc<HttpRoute>, Reason),
    /// The response to a certificate authority's HTTP-01 challenge.
    Challenge(Bytes),
    /// The route requires HTTPS, or leads to another domain.
    Redirect(Arc<HttpRoute>, HeaderValue),
    Relay(Arc<HttpRoute>),
}

/// Decides how to handle a request.
fn decide(context: &ConnectionContext, request: &Request<Incoming>) -> Decision {
    let shared = &context.worker.shared;
    match request.method().as_str() {
        REFUSED_METHOD if request.version() < Version::HTTP_2 => {
            shared.metrics.requests_refused.inc();
            return Decision::Page(Reason::Refused(context.connection_state.refusal()));
        }
        "CONNECT" => return Decision::Page(Reason::NoTunnels),
        _ => {}
    }
    if request.version() == Version::HTTP_2
        && let Some(refusal) = refusal_of_http2(request)
    {
        shared.metrics.requests_refused.inc();
        return Decision::Page(Reason::Refused(refusal));
    }
    if request.method() == Method::OPTIONS && request.uri().path() == "*" {
        return Decision::Page(Reason::OptionsOfRouter);
    }
    let host = host(request);
    let path = request.uri().path();
    let snapshot = shared.snapshot.load();
    let name = host_name(host);
    if let Some(body) = snapshot.challenges.text(&name, path) {
        return Decision::Challenge(body.clone());
    }
    if let Some(route) = snapshot.table.find(context.origin.port_key, &name, path) {
        let is_private = |route: &Arc<HttpRoute>| route.policy.as_ref().is_some_and(|policy| policy.is_private());
        if snapshot.table.could_reach_another(context.origin.port_key, &name, path, is_private) {
            shared.metrics.requests_refused.inc();
            return Decision::Page(Reason::Refused(Refusal::Malformed("the path could mean a restricted one")));
        }
        return decide_for_route(context, Arc::clone(route), request, host);
    }
    if path == HEALTH_PATH {
        shared.private_clients.record_health_check(&shared.settings, &context.origin, request.headers());
        let healthy = snapshot.synced && !shared.is_draining();
        return Decision::Page(if healthy { Reason::Healthy } else { Reason::Unhealthy });
    }
    shared.metrics.requests_unrouted.inc();
    Decision::Page(Reason::NoRoute)
}

fn decide_for_route(
    context: &ConnectionContext,
    route: Arc<HttpRoute>,
    request: &Request<Incoming>,
    host: &str,
) -> Decision {
    let (shared, origin, headers) = (&context.worker.shared, &context.origin, request.headers());
    let policy = route.policy.as_deref();
    if policy.is_some_and(|policy| !policy.allows_client(&shared.settings, origin.peer.ip(), headers)) {
        return Decision::PageOfRoute(route, Reason::AddressNotAllowed);
    }
    if policy.is_some_and(|policy| policy.allows_only_by_network(origin.peer.ip()))
        && shared.private_clients.withholds_trust(&shared.settings, origin, headers)
    {
        return Decision::PageOfRoute(route, Reason::UnlistedAddress);
    }
    if route.maintenance {
        return Decision::PageOfRoute(route, Reason::Maintenance);
    }

    // Redirects come first, so that a browser does not send its password over plain HTTP.
    let elsewhere =
        || policy?.redirect(origin.is_tls(), request.uri().path_and_query().map_or("/", |path| path.as_str()));
    if let Some(location) = redirect_to(context, &route, request, host).or_else(elsewhere) {
        return Decision::Redirect(route, location);
    }
    if policy.is_some_and(|policy| !policy.allows_user(headers)) {
        return Decision::PageOfRoute(route, Reason::PasswordRequired);
    }

    match shared.platform_api.check(&shared.settings, &shared.private_clients, origin, &route.service.name, headers) {
        Some(reason) => Decision::Page(reason),
        None => Decision::Relay(route),
    }
}

/// Applies the HTTP/1 checks that h2 lacks to an HTTP/2 request.
fn refusal_of_http2(request: &Request<Incoming>) -> Option<Refusal> {
    let headers = request.headers();
    // Cookies arrive in many headers and are forwarded as one.
    let cookies = headers.get_all(COOKIE).iter().count();
    if headers.len() - cookies > MAX_HEADERS {
        return Some(Refusal::HeadTooLarge);
    }
    let authority = request.uri().authority().map(|authority| authority.as_str().as_bytes());
    let mut hosts = headers.get_all(HOST).iter();
    match (authority, hosts.next(), hosts.next()) {
        (None, None, _) => Some(Refusal::NoHost),
        (_, Some(_), Some(_)) => Some(Refusal::Malformed("Host is given twice")),
        (Some(authority), Some(host), None) if !authority.eq_ignore_ascii_case(host.as_bytes()) => {
            Some(Refusal::Malformed("Host is other than :authority"))
        }
        _ => None,
    }
}

/// Returns the redirect location if the request should have used HTTPS. Additional ports have no HTTPS counterpart.
fn redirect_to(
    context: &ConnectionContext,
    route: &HttpRoute,
    request: &Request<Incoming>,
    host: &str,
) -> Option<HeaderValue> {
    if !route.https_redirect || context.origin.is_tls() || context.origin.port_key != DEFAULT_PORTS {
        return None;
    }
    let https_port = context.worker.shared.https_port.get().copied().unwrap_or(443);
    redirect(host, request.uri().path_and_query().map_or("/", |path| path.as_str()), https_port)
}

/// A small response of plain text.
fn text(status: StatusCode, body: Bytes, request_id: HeaderValue) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let length = response.body().len();
    let headers = response.headers_mut();
    if length > 0 {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    }
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    headers.insert(X_REQUEST_ID, request_id);
    response
}
