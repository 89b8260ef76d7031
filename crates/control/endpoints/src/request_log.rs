//! `AUDIT_LOG`: one line in the controller's own log for each request, with its caller.

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use flynn_core::auth::Caller;
use flynn_core::credentials::CLUSTER_KEY;
use flynn_store::Error;
use flynn_types::error::{ApiError, ErrorCode};
use http_body_util::{BodyExt as _, Limited};
use serde_json::Value;
use tracing::info;

/// Longest JSON body in bytes.
const MAX_BODY: usize = 1_000_000;
const REDACTED: &str = "[redacted]";

/// Handles the request and logs it.
pub(crate) async fn log_request(caller: &Caller, request: Request, next: Next) -> Response {
    let text = |headers: &HeaderMap, name: &str| {
        headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
    };
    let user_agent = text(request.headers(), "user-agent");
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let is_json = text(request.headers(), header::CONTENT_TYPE.as_str()).contains("application/json");
    let (request, body) = if is_json {
        let (parts, body) = request.into_parts();
        let Ok(collected) = Limited::new(body, MAX_BODY).collect().await else {
            let text = format!("the request body is longer than {MAX_BODY} bytes");
            return Error::from(ApiError::new(ErrorCode::BodyTooBig, text)).into_response();
        };
        let bytes: Bytes = collected.to_bytes();
        let redacted = redacted_body(&path, &bytes);
        (Request::from_parts(parts, Body::from(bytes)), redacted)
    } else {
        (request, String::new())
    };
    let response = next.run(request).await;
    let auth_id = &caller.credential;
    let auth_user = if caller.name == CLUSTER_KEY { "" } else { &caller.name };
    let status = response.status().as_u16();
    info!(%method, path, auth_id, auth_user, user_agent, status, body, "request audited");
    response
}

/// Returns the body without secrets, or an empty string if it is not JSON.
fn redacted_body(path: &str, body: &[u8]) -> String {
    let Ok(mut value) = serde_json::from_slice::<Value>(body) else { return String::new() };
    // Addresses and configurations of providers and sinks hold passwords.
    let has_secret_config = [
        "/providers",
        "/sinks",
        "/access-records",
        "/notification-",
        "/env-files",
        "/builds",
        "/project",
        "/catalogues",
    ]
    .iter()
    .any(|prefix| path.starts_with(prefix));
    redact(
        &mut value,
        if has_secret_config {
            &["url", "config", "rows", "target", "smtp_password", "text", "output", "tree"]
        } else {
            &[]
        },
    );
    value.to_string()
}

fn redact(value: &mut Value, extra_fields: &[&str]) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| redact(item, extra_fields)),
        Value::Object(fields) => {
            for (name, value) in fields {
                match value {
                    Value::Null => {}
                    value if extra_fields.contains(&name.as_str()) => *value = REDACTED.into(),
                    Value::String(_) if name == "key" || name.ends_with("_key") => *value = REDACTED.into(),
                    // The hashes of a route's passwords.
                    Value::Array(_) if name == "users" => *value = REDACTED.into(),
                    // No name shows whether a variable is secret.
                    Value::Object(variables) if name == "env" => {
                        variables.values_mut().for_each(|value| *value = REDACTED.into());
                    }
                    value => redact(value, extra_fields),
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_redacted() {
        let env = json!({ "DATABASE_URL": "SECRET", "MYSQL_PWD": "SECRET", "SENTRY_DSN": "SECRET" });
        let release = json!({ "env": env, "processes": { "web": { "env": env, "args": ["a"] } } });
        let route = json!({ "tls_key": "SECRET", "certificate": { "cert": "C", "key": "SECRET" }, "domain": "a.org" });
        let sink = json!({ "kind": "syslog", "config": { "url": "SECRET" } });
        for (path, body, expected) in [
            ("/releases", release, r#""args":["a"]"#),
            ("/apps/a/routes", route, r#""cert":"C""#),
            ("/acme/config", json!({ "eab_kid": "id", "eab_hmac_key": "SECRET" }), r#""eab_kid":"id""#),
            ("/sinks", sink, r#""kind":"syslog""#),
            ("/providers", json!({ "name": "pg", "url": "http://u:SECRET@pg" }), r#""name":"pg""#),
        ] {
            let redacted = redacted_body(path, body.to_string().as_bytes());
            assert!(!redacted.contains("SECRET") && redacted.contains(expected), "{redacted}");
        }
        assert_eq!(redacted_body("/apps", b"{"), "");
    }
}
