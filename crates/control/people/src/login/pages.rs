//! Serves the built pages of `dashboard/`, and the clients of a release.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use flynn_core::ApiState;
use flynn_store::{Error, Result};
use serde_json::{Value, json};
use tokio_util::io::ReaderStream;

/// Each client's file with its system and processor.
const CLIENTS: [(&str, &str, &str); 4] = [
    ("flynn-linux-x86_64", "linux", "amd64"),
    ("flynn-macos-aarch64", "darwin", "arm64"),
    ("flynn-macos-x86_64", "darwin", "amd64"),
    ("flynn-windows-x86_64", "windows", "amd64"),
];

async fn file(api: &ApiState, path: &str, content_type: &'static str) -> Result<Response> {
    let file = tokio::fs::File::open(api.config.dashboard_dir.join(path)).await.map_err(|_| Error::NotFound)?;
    let length = file.metadata().await.map_err(|_| Error::NotFound)?.len().to_string();
    let body = Body::from_stream(ReaderStream::with_capacity(file, 64 << 10));
    Ok(([(header::CONTENT_TYPE, content_type), (header::CONTENT_LENGTH, &length)], body).into_response())
}

/// The script of this page shows the view that belongs to the path.
pub(super) async fn index(State(api): State<ApiState>) -> Result<Response> {
    file(&api, "index.html", "text/html; charset=utf-8").await
}

pub(super) async fn asset(
    State(api): State<ApiState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response> {
    let content_type = match name.rsplit('.').next().filter(|_| !name.contains('/')) {
        Some("js") => "text/javascript",
        Some("css") => "text/css",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => return Err(Error::NotFound),
    };
    // The name has a hash of the content.
    let caching = [(header::CACHE_CONTROL, "public, max-age=31536000, immutable"), (header::VARY, "accept-encoding")];

    let encodings = headers.get(header::ACCEPT_ENCODING).and_then(|list| list.to_str().ok()).unwrap_or_default();
    if encodings.split(',').any(|encoding| encoding.trim() == "gzip")
        && let Ok(compressed) = file(&api, &format!("assets/{name}.gz"), content_type).await
    {
        return Ok((caching, [(header::CONTENT_ENCODING, "gzip")], compressed).into_response());
    }
    Ok((caching, file(&api, &format!("assets/{name}"), content_type).await?).into_response())
}

/// Lists the clients that this release has.
pub(super) fn clients(api: &ApiState) -> Vec<Value> {
    let present = CLIENTS.iter().filter(|(name, ..)| api.config.dashboard_dir.join("clients").join(name).exists());
    present.map(|(name, os, arch)| json!({ "os": os, "arch": arch, "url": format!("/clients/{name}") })).collect()
}

pub(super) async fn client(State(api): State<ApiState>, Path(name): Path<String>) -> Result<Response> {
    let (name, os, _) = CLIENTS.into_iter().find(|(known, ..)| *known == name).ok_or(Error::NotFound)?;
    let disposition = if os == "windows" { "attachment; filename=flynn.exe" } else { "attachment; filename=flynn" };
    let program = file(&api, &format!("clients/{name}"), "application/octet-stream").await?;
    Ok(([(header::CONTENT_DISPOSITION, disposition)], program).into_response())
}
