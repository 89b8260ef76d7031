//! Serves the API below `/api` of the site, as the person whose cookie the request has.

use std::net::SocketAddr;

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::{Uri, header};
use axum::response::{IntoResponse as _, Response};
use flynn_core::auth::IssuedToken;
use hyper::upgrade::OnUpgrade;
use tower_service::Service as _;

use super::cookies;

/// Returns the address within the API, if the request is for it.
pub(super) fn target(request: &Request) -> Option<Uri> {
    request.uri().path_and_query()?.as_str().strip_prefix("/api").filter(|rest| rest.starts_with('/'))?.parse().ok()
}

/// The caller has made sure that the request comes from a page of the site.
pub(super) async fn forward(mut api_router: Router, mut request: Request, target: Uri) -> Response {
    *request.uri_mut() = target;
    request.headers_mut().remove(header::AUTHORIZATION);
    // Without an origin, the API adds no CORS headers.
    request.headers_mut().remove(header::ORIGIN);
    let session = IssuedToken { secret: cookies::get(request.headers(), cookies::SESSION), is_session: true };

    // The first pass through the router has left the parameters of another path.
    let extensions = request.extensions_mut();
    let mut old = std::mem::take(extensions);
    extensions.insert(session);
    if let Some(upgrade) = old.remove::<OnUpgrade>() {
        extensions.insert(upgrade);
    }
    if let Some(peer) = old.remove::<ConnectInfo<SocketAddr>>() {
        extensions.insert(peer);
    }
    api_router.call(request).await.into_response()
}
