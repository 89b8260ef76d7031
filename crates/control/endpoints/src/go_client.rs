//! Go Flynn's client expects certain system apps. Only that client is shown them, and they are never stored.

use axum::Json;
use axum::http::{HeaderMap, Method, header};
use axum::response::{IntoResponse as _, Response};
use flynn_core::auth::PathParameters;
use flynn_types::controller::app_meta;
use serde_json::json;
use uuid::Uuid;

use crate::openapi::Operation;

/// The client's `cluster backup` fails without these apps. Here, the hosts' daemons do their work.
const DAEMON_APPS: [&str; 2] = ["discoverd", "flannel"];

/// The client does not name itself, so it sends the default of Go's HTTP library.
pub fn is_sender(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Go-http-client/"))
}

/// Answers a backup's request about one of the [`DAEMON_APPS`]. The app's name also serves as its id.
pub(crate) fn placeholder(operation: &Operation, parameters: &PathParameters) -> Option<Response> {
    let name = parameters.get("app")?;
    if operation.method != Method::GET || !DAEMON_APPS.contains(&name.as_str()) {
        return None;
    }

    let release = Uuid::nil().to_string();
    let object = match operation.path {
        "/apps/{app}" => json!({ "id": name, "name": name, "release": release, "meta": { app_meta::SYSTEM: "true" } }),
        "/apps/{app}/release" => json!({ "id": release, "app_id": name }),
        "/apps/{app}/formations/{release}" => json!({ "app": name, "release": release }),
        _ => return None,
    };
    Some(Json(object).into_response())
}
