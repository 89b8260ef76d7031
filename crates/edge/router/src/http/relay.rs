//! Relays a request to a backend and its response to the client.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use flynn_http::SHARED_ADDRESS_HEADER;
use http::header::{ACCEPT, LOCATION, SET_COOKIE};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use crate::backend::{BackendBody, Tunnel, Upload};
use crate::guard::RequestGuard;
use crate::headers::{X_FORWARDED_PROTO, rewrite_response, wants_upgrade};
use crate::http::access_log::{AccessLogEntry, RequestRecord};
use crate::http::compression::{Gzip, accepts_gzip};
use crate::http::connection_context::ConnectionContext;
use crate::http::error_page::Reason;
use crate::http::platform_api::has_shared_address;
use crate::http::response_body::{RelayedBody, ResponseBody};
use crate::http::retry_loop::RetryLoop;
use crate::http::rewrite_request::{rewrite_head, strip_for_http2};
use crate::http::tunnel::{Traffic, copy_both_ways};
use crate::sticky_cookie;
use crate::validated_route::{BackendProtocol, HttpRoute};
use crate::worker_context::Worker;

/// Relays a request and returns the response for the client.
pub(super) async fn relay(
    context: &ConnectionContext,
    route: &Arc<HttpRoute>,
    mut request: Request<Incoming>,
    guard: RequestGuard,
) -> Response<ResponseBody> {
    let settings = &context.worker.shared.settings;
    // HTTP/1.0 and HTTP/2 have no upgrades.
    let upgrade = request.version() == Version::HTTP_11
        && route.protocol == BackendProtocol::Http1
        && wants_upgrade(request.headers());
    let client_upgrade = upgrade.then(|| hyper::upgrade::on(&mut request));
    let log_entry = context.log_entry(route, &request);
    let pinned = match route.cookie_path.is_some() {
        true => sticky_cookie::find(request.headers()).and_then(|value| settings.cookie_key.open(value)),
        false => None,
    };
    let accepts_gzip = route.policy.as_ref().filter(|policy| policy.compresses).map(|_| accepts_gzip(&request));
    let (mut head, incoming) = request.into_parts();
    let private_clients = &context.worker.shared.private_clients;
    let is_shared = has_shared_address(settings, private_clients, &context.origin, &route.service.name, &head.headers);
    let request_id = rewrite_head(&mut head, context, &incoming, route.protocol);
    let needs_secure_cookie =
        route.cookie_path.is_some() && head.headers.get(X_FORWARDED_PROTO).is_some_and(|scheme| scheme == "https");
    // After the rewriting, because a client can name headers in `Connection` to have them removed.
    match is_shared {
        Some(true) => drop(head.headers.insert(SHARED_ADDRESS_HEADER, HeaderValue::from_static("1"))),
        Some(false) => drop(head.headers.remove(SHARED_ADDRESS_HEADER)),
        None => {}
    }
    let upload = Upload::new(incoming, route.max_body, &settings.limits);
    let log_entry =
        log_entry.map(|log_entry| Box::new(AccessLogEntry { request_id: request_id.clone(), ..*log_entry }));
    let mut record = RequestRecord::new(&route.metrics, Some(Rc::clone(&upload)), log_entry);
    record.counted = route.service.meter.get().and_then(|meter| meter.count(&head));
    let accept = head.headers.get(ACCEPT).cloned();
    let attempts = RetryLoop { worker: &context.worker, route, upload: &upload, pinned, upgrade };
    let result = if upload.is_too_large() {
        context.worker.shared.metrics.client_aborts.large_body.inc();
        Err(Reason::BodyTooLarge)
    } else {
        attempts.run(&mut head, &mut record).await
    };
    let (mut response, address) = match result {
        Ok(result) => result,
        Err(reason) => {
            record.status = reason.status();
            if let Some((log, (_, cause))) = route.app_log.as_ref().zip(reason.code_and_message()) {
                log.write_error(reason.status(), cause, &request_id);
            }
            return context.page(reason, accept.as_ref(), &request_id, guard);
        }
    };
    if let Some(counted) = &record.counted {
        counted.record_answer(true);
    }
    upload.disable_min_rate();
    *response.version_mut() = Version::HTTP_11;
    rewrite_response(response.headers_mut());
    if let Some(path) = route.cookie_path.as_deref().filter(|_| pinned != Some(address)) {
        let cookie = sticky_cookie::set_cookie(&settings.cookie_key.seal(address), path, needs_secure_cookie);
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    record.status = response.status();
    record.record_location(response.headers().get(LOCATION));
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let (head, body) = response.into_parts();
        if let Some((client, backend)) = client_upgrade.zip(body.into_tunnel()) {
            open_tunnel(&context.worker, client, backend, record);
        }
        return Response::from_parts(head, ResponseBody::page(bytes::Bytes::new(), guard));
    }
    let gzip = accepts_gzip.and_then(|is_accepted| Gzip::start(&mut response, is_accepted));
    stream_response(context, response, record, gzip, guard)
}

/// Attaches the record and the guard to the response body, so that they live until it is sent.
fn stream_response(
    context: &ConnectionContext,
    mut response: Response<BackendBody>,
    record: RequestRecord,
    gzip: Option<Gzip>,
    guard: RequestGuard,
) -> Response<ResponseBody> {
    let Some(stall_monitor) = &context.stall_monitor else {
        return response.map(|incoming| ResponseBody::relayed(RelayedBody::new(incoming, record, gzip), guard));
    };
    strip_for_http2(response.headers_mut());
    response.map(|incoming| {
        let relayed = Rc::new(RefCell::new(RelayedBody::new(incoming, record, gzip)));
        stall_monitor.track(&relayed);
        ResponseBody::shared(relayed, guard)
    })
}

/// Joins both connections once the client's is upgraded. The tunnel counts as in flight until both sides close.
fn open_tunnel(worker: &Rc<Worker>, client: OnUpgrade, mut backend: Tunnel, mut record: RequestRecord) {
    let shared = Arc::clone(&worker.shared);
    let tunnel = async move {
        shared.metrics.tunnels.inc();
        if let Ok(client) = client.await {
            let mut client = TokioIo::new(client);
            let traffic = Traffic::default();
            let copying = copy_both_ways(&mut client, &mut backend, &traffic);
            // An error just closes the tunnel.
            let _ = shared.force_close.run_until_cancelled(copying).await;
            record.record_tunnel_traffic(&traffic);
        }
        shared.metrics.tunnels.dec();
    };
    tokio::task::spawn_local(worker.tasks.track_future(tunnel));
}
