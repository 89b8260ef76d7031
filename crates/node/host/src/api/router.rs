//! `GET /host/router/events`: proxies the backend events of this host's router.
//!
//! Schedulers follow all routers. Firewalls between hosts may block the router's own port, but this API's port is
//! always open.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use flynn_discoverd_client::Client as Discoverd;
use flynn_http::Failure;
use flynn_types::error::ApiError;

use crate::host::Host;

/// The service of routers' own APIs.
const SERVICE: &str = "router-api";

pub(super) async fn events(State(host): State<Arc<Host>>, RawQuery(query): RawQuery) -> Result<Response, Failure> {
    let address = find(&host).await?;
    let url = format!("http://{address}/events?{}", query.unwrap_or_default());
    let headers = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static("text/event-stream"))]);
    let events = flynn_http::Client::new("").open(&url, &headers).await;
    let events =
        events.map_err(|err| ApiError::unavailable(format!("the router of this host is unreachable: {err}")))?;
    Ok(([(header::CONTENT_TYPE, "text/event-stream")], Body::from_stream(events.bytes)).into_response())
}

/// Finds this host's router, which is registered with the host's IP address.
pub(crate) async fn find(host: &Host) -> Result<SocketAddr, ApiError> {
    let url = host.discoverd_url().ok_or_else(|| ApiError::unavailable("this host has no discovery yet"))?;
    let unknown = |err| ApiError::unavailable(format!("cannot look up the router in discoverd: {err}"));
    let routers = Discoverd::from_list(&url).map_err(unknown)?.instances(SERVICE).await.map_err(unknown)?;
    let mut addresses = routers.iter().filter_map(|router| router.addr.parse::<SocketAddr>().ok());
    addresses
        .find(|address| address.ip() == host.external_ip())
        .ok_or_else(|| ApiError::unavailable("no router is registered on this host"))
}
