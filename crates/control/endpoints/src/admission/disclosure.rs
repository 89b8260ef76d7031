//! Hides the secrets in a response that its caller may not see, and records the others in the audit log.

use std::collections::BTreeSet;

use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderMap, header};
use axum::response::Response;
use flynn_core::auth::secrets::{self, Clearance};
use flynn_core::auth::{Caller, Component, Permission};
use flynn_core::{ApiState, audit};
use flynn_store::Result;
use flynn_types::access::{ONLY_PREFIX, SECRETS_HEADER};
use flynn_types::error::{ApiError, with_causes};
use tracing::warn;

use crate::openapi::Operation;

/// The secrets that a request asks for.
#[derive(PartialEq, Eq)]
pub(super) enum Selection {
    All,
    /// The response looks as it does to a viewer.
    Hidden,
    /// Only the variables with these names.
    Only(Vec<String>),
}

impl Selection {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let choice =
            headers.get(SECRETS_HEADER).map(|value| String::from_utf8_lossy(value.as_bytes())).unwrap_or_default();
        match choice.strip_prefix(ONLY_PREFIX) {
            Some(names) => Self::Only(names.split_terminator(',').map(str::to_owned).collect()),
            None if choice == "hidden" => Self::Hidden,
            None => Self::All,
        }
    }
}

pub(super) async fn review(
    api: &ApiState,
    caller: &Caller,
    operation: &Operation,
    selection: &Selection,
    response: Response,
) -> Result<Response> {
    let (may_reveal, is_harmless) = audit::with(|draft| (draft.may_reveal == Some(true), draft.is_harmless));
    let clearance = match caller.component() {
        _ if is_harmless => return Ok(response),
        _ if *selection == Selection::Hidden => Clearance::Nothing,
        Some(Component::Router | Component::Scheduler) => return Ok(response),
        Some(Component::Status | Component::Worker) => Clearance::Nothing,
        None if caller.is_admin() => Clearance::Everything,
        _ if may_reveal => Clearance::Variables,
        _ => Clearance::Nothing,
    };

    let is_stream = response.body().size_hint().exact().is_none();
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    let (response, revealed) = if is_stream && operation.permission == Permission::Cluster {
        (response, BTreeSet::from([format!("the secrets in {}", operation.path)]))
    } else if is_json {
        let only = if let Selection::Only(names) = selection { Some(names.as_slice()) } else { None };
        hide_in_body(response, clearance, only).await?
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

async fn hide_in_body(
    response: Response,
    clearance: Clearance,
    only: Option<&[String]>,
) -> Result<(Response, BTreeSet<String>)> {
    let (mut parts, body) = response.into_parts();
    let mut bytes = axum::body::to_bytes(body, usize::MAX).await.map_err(|err| ApiError::internal(err.to_string()))?;

    let mut revealed = BTreeSet::new();
    if secrets::may_be_in(&String::from_utf8_lossy(&bytes)) {
        let mut document = serde_json::from_slice(&bytes).map_err(|err| ApiError::internal(err.to_string()))?;
        revealed = secrets::hide_except(&mut document, clearance, only);
        if clearance != Clearance::Everything || only.is_some() {
            bytes = document.to_string().into();
            parts.headers.remove(header::CONTENT_LENGTH);
        }
    }
    Ok((Response::from_parts(parts, Body::from(bytes)), revealed))
}
