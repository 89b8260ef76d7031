//! Answers the requests that match no endpoint.

use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};

/// Handles unknown paths: redirects to the path without extra slashes, or returns 404.
pub(crate) async fn unknown(request: Request) -> Response {
    let path = request.uri().path();
    let clean = format!("/{}", path.split('/').filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/"));
    if clean == path {
        return flynn_http::not_found().await.into_response();
    }
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let is_get = request.method() == Method::GET;
    let status = if is_get { StatusCode::MOVED_PERMANENTLY } else { StatusCode::TEMPORARY_REDIRECT };
    (status, [(header::LOCATION, format!("{clean}{query}").into_bytes())]).into_response()
}
