//! Collects the entry of the audit log while a request is handled.
//!
//! Rules and handlers describe the request by the functions of this module, which do nothing outside of a request. The request's
//! first transaction writes the entry. This module writes the others: refusals, revealed secrets, and changes without a transaction.

pub use flynn_store::draft::{Draft, author, concerns_team, describe, mark_harmless, refuse, with};

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use axum::extract::{ConnectInfo, Request};
use axum::response::Response;
use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::{Result, draft};
use flynn_types::access::{AuditEntry, AuditKind};
use flynn_types::error::{ApiError, with_causes};
use tracing::warn;

use crate::credentials;
use crate::state::ApiState;

/// For an entry without a transaction of its request. Operators must still be able to read while no commit returns.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// The entry of a request that is about to be handled.
pub struct Recording(Draft);

impl Recording {
    pub fn of(request: &Request) -> Self {
        let entry = AuditEntry {
            address: client_address(request).map(|address| address.to_string()).unwrap_or_default(),
            request: format!("{} {:.300}", request.method(), request.uri().path()),
            ..AuditEntry::default()
        };
        Self(Draft { entry, ..Draft::default() })
    }

    /// Handles the request. Afterwards, records a refusal, or a change that had no transaction, such as a one-off job.
    pub async fn record(self, api: &ApiState, handling: impl Future<Output = Response>) -> Response {
        let (response, draft) = draft::collect(self.0, handling).await;

        let is_due = match draft.entry.kind {
            AuditKind::Refusal => draft.is_authenticated || api.refusals.admits(),
            _ => draft.is_due && response.status().as_u16() < 400,
        };
        if is_due && let Err(err) = write_alone(api, &draft).await {
            warn!(err = with_causes(&err), entry = ?draft.entry, "cannot write to the audit log");
        }
        response
    }
}

/// Applies a rule on the controller's own behalf. The change gets its own entry, as if the cluster's key had sent `request`,
/// and leaves the entry of the request that has caused it alone.
pub async fn as_cluster_key<T>(
    api: &ApiState,
    request: &str,
    description: &str,
    rule: impl Future<Output = Result<T>>,
) -> Result<T> {
    let entry = AuditEntry {
        actor: credentials::CLUSTER_KEY.to_owned(),
        request: request.to_owned(),
        description: description.to_owned(),
        ..AuditEntry::default()
    };
    let draft = Draft { entry, is_due: true, is_authenticated: true, ..Draft::default() };

    // A database whose host is down never responds, and a background task has no other timeout.
    let ended = tokio::time::timeout(api.config.request_timeout, draft::collect(draft, rule)).await;
    let (result, _) = ended.map_err(|_| ApiError::unavailable("the database does not answer"))?;
    result
}

async fn write_alone(api: &ApiState, draft: &Draft) -> Result<()> {
    let writing = async { store::audit::write(&mut *api.sql().await?, draft).await };
    let written = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
    written.map_err(|_| ApiError::unavailable("the audit log takes no entries: the database does not answer"))?
}

/// Our router appends the address that it saw. A client can forge only the entries before that one.
fn client_address(request: &Request) -> Option<IpAddr> {
    let forwarded = request.headers().get_all("x-forwarded-for").iter().next_back();
    let forwarded = forwarded.and_then(|list| list.to_str().ok()?.rsplit(',').next()?.trim().parse().ok());
    forwarded.or_else(|| Some(request.extensions().get::<ConnectInfo<SocketAddr>>()?.ip()))
}

/// Each app that was checked gets an entry.
pub fn concerns_app(owned: &OwnedApp, may_reveal: bool) {
    with(|draft| {
        draft.may_reveal = Some(may_reveal && draft.may_reveal != Some(false));
        if draft.app_id.is_none() {
            draft.app_id = Some(owned.id.0);
            draft.entry.app.clone_from(&owned.app.name);
            draft.entry.team.clone_from(&owned.team);
        }
    });
    touches_app(owned);
}

/// Adds an entry for an app although the caller needs no right for it. Call this after the request's own app was checked.
pub fn touches_app(owned: &OwnedApp) {
    with(|draft| {
        let app = draft::ConcernedApp { id: owned.id.0, name: owned.app.name.clone(), team: owned.team.clone() };
        let is_first = draft.app_id == Some(app.id) && draft.entry.team == app.team;
        if !is_first && !draft.other_apps.contains(&app) {
            draft.other_apps.push(app);
        }
    });
}

/// Begins the description of a revealed secret. The names follow, separated by commas.
pub const REVEAL_PREFIX: &str = "Reveal ";

/// Records that the response shows these secrets.
pub async fn write_reveal(api: &ApiState, names: BTreeSet<String>) -> Result<()> {
    let mut draft = with(|draft| draft.clone());
    draft.entry.kind = AuditKind::Reveal;
    draft.entry.description = format!("{REVEAL_PREFIX}{}", Vec::from_iter(names).join(", "));

    // During a drain or an update, the daemons read all formations several times a second. One clone takes several requests.
    let is_polling = draft.entry.actor == credentials::CLUSTER_KEY && draft.app_id.is_none();
    let is_clone = draft.entry.request.ends_with("/clone");
    if (is_polling || is_clone) && api.repeats.is_repeat(&draft.entry) {
        return Ok(());
    }
    write_alone(api, &draft).await
}
