//! Hides the secrets in a response that its caller may not see, and records the others in the audit log.

use std::collections::BTreeSet;

use axum::body::{Body, HttpBody as _};
use axum::http::header;
use axum::response::Response;
use flynn_core::auth::secrets::{self, Clearance};
use flynn_core::auth::{Caller, Component, Permission};
use flynn_core::{ApiState, audit};
use flynn_store::Result;
use flynn_types::error::{ApiError, with_causes};
use tracing::warn;

use crate::openapi::Operation;

pub(super) async fn review(
    api: &ApiState,
    caller: &Caller,
    operation: &Operation,
    wants_secrets: bool,
    response: Response,
) -> Result<Response> {
    let (may_reveal, is_harmless) = audit::with(|draft| (draft.may_reveal == Some(true), draft.is_harmless));
    let clearance = match caller.component() {
        _ if is_harmless => return Ok(response),
        _ if !wants_secrets => Clearance::Nothing,
        Some(Component::Router | Component::Worker | Component::Scheduler) => return Ok(response),
        Some(Component::Status) => Clearance::Nothing,
        None if caller.is_admin() => Clearance::Everything,
        _ if may_reveal => Clearance::Variables,
        _ => Clearance::Nothing,
    };

    let is_stream = response.body().size_hint().exact().is_none();
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    let (response, revealed) = if is_stream && operation.permission == Permission::Cluster {
        (response, BTreeSet::from([format!("the secrets in {}", operation.path)]))
    } else if is_json {
        hide_in_body(response, clearance).await?
    } else {
        return Ok(response);
    };

    if !revealed.is_empty() && caller.component().is_none() {
        match audit::write_reveal(api, revealed).await {
            // The cluster's key is what repairs a database that takes no writes.
            Err(err) if !caller.is_revocable() => {
                warn!(err = with_causes(&err), "cannot record that secrets were read")
            }
            result => result?,
        }
    }
    Ok(response)
}

async fn hide_in_body(response: Response, clearance: Clearance) -> Result<(Response, BTreeSet<String>)> {
    let (mut parts, body) = response.into_parts();
    let mut bytes = axum::body::to_bytes(body, usize::MAX).await.map_err(|err| ApiError::internal(err.to_string()))?;

    let mut revealed = BTreeSet::new();
    if secrets::may_be_in(&String::from_utf8_lossy(&bytes)) {
        let mut document = serde_json::from_slice(&bytes).map_err(|err| ApiError::internal(err.to_string()))?;
        revealed = secrets::hide(&mut document, clearance);
        if clearance != Clearance::Everything {
            bytes = document.to_string().into();
            parts.headers.remove(header::CONTENT_LENGTH);
        }
    }
    Ok((Response::from_parts(parts, Body::from(bytes)), revealed))
}
