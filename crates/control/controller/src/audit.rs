//! Collects the entry of the audit log while a request is handled.
//!
//! The entry is local to the request's task, so every `Change` commits it without the handler's help. Outside of a request,
//! the functions of this module do nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{ConnectInfo, Request};
use axum::response::Response;
use flynn_types::access::{AuditEntry, AuditKind};
use flynn_types::error::{ApiError, with_causes};
use parking_lot::Mutex;
use sqlx::PgConnection;
use tracing::warn;

use crate::error::Result;
use crate::state::ApiState;
use crate::store::access::OwnedApp;
use crate::store::{self, AppUuid};

/// For an entry without a transaction of its request. Operators must still be able to read while no commit returns.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Bounds the space that strangers can fill. Further refusals go only to the controller's own log.
const MAX_ANONYMOUS_REFUSALS: u32 = 60;
const REFUSAL_WINDOW: Duration = Duration::from_secs(60);
const REPEAT_WINDOW: Duration = Duration::from_secs(60);

tokio::task_local! {
    static DRAFT: Arc<Mutex<Draft>>;
}

/// The facts about the current request.
#[derive(Clone, Default)]
pub(crate) struct Draft {
    pub(crate) entry: AuditEntry,
    pub(crate) app_id: Option<AppUuid>,
    /// The request changes something, and its entry is not written yet.
    pub(crate) is_due: bool,
    /// A component acts on its own, which makes no entries but refusals.
    pub(crate) is_platform: bool,
    pub(crate) is_authenticated: bool,
    /// Whether the caller may see the variables of all apps that were checked; `None` before the first.
    pub(crate) may_reveal: Option<bool>,
    /// The handler vouches that the response has no secret that the caller did not send.
    pub(crate) is_harmless: bool,
}

/// Counts the refusals of unknown callers since the start of a window.
#[derive(Default)]
pub(crate) struct RefusalLimiter(Mutex<Option<(Instant, u32)>>);

impl RefusalLimiter {
    fn admits(&self) -> bool {
        let mut window = self.0.lock();
        window.take_if(|(start, _)| start.elapsed() > REFUSAL_WINDOW);
        let (_, count) = window.get_or_insert((Instant::now(), 0));
        *count += 1;
        *count <= MAX_ANONYMOUS_REFUSALS
    }
}

/// Remembers the requests for lists that were recorded a moment ago.
#[derive(Default)]
pub(crate) struct RepeatFilter(Mutex<BTreeMap<[String; 3], Instant>>);

impl RepeatFilter {
    fn is_repeat(&self, entry: &AuditEntry) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|_, recorded| recorded.elapsed() < REPEAT_WINDOW);

        let key = [entry.address.clone(), entry.request.clone(), entry.description.clone()];
        let is_repeat = recent.contains_key(&key);
        recent.entry(key).or_insert_with(Instant::now);
        is_repeat
    }
}

impl Draft {
    pub(crate) fn of(request: &Request) -> Self {
        let entry = AuditEntry {
            address: client_address(request).map(|address| address.to_string()).unwrap_or_default(),
            request: format!("{} {:.300}", request.method(), request.uri().path()),
            ..AuditEntry::default()
        };
        Self { entry, ..Self::default() }
    }

    /// Handles the request. Afterwards, records a refusal, or a change that had no transaction, such as a one-off job.
    pub(crate) async fn record(self, api: &ApiState, handling: impl Future<Output = Response>) -> Response {
        let shared = Arc::new(Mutex::new(self));
        let response = DRAFT.scope(shared.clone(), handling).await;

        let draft = shared.lock().clone();
        let is_due = match draft.entry.kind {
            AuditKind::Refusal => draft.is_authenticated || api.refusals.admits(),
            _ => draft.is_due && response.status().as_u16() < 400,
        };
        if is_due && let Err(err) = draft.write_alone(api).await {
            warn!(err = with_causes(&err), entry = ?draft.entry, "cannot write to the audit log");
        }
        response
    }

    async fn write_alone(&self, api: &ApiState) -> Result<()> {
        let writing = async { store::audit::insert(&mut *api.sql().await?, &self.entry, self.app_id).await };
        let written = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
        written.map_err(|_| ApiError::unavailable("the audit log takes no entries: the database does not answer"))?
    }
}

/// Our router appends the address that it saw. A client can forge only the entries before that one.
fn client_address(request: &Request) -> Option<IpAddr> {
    let forwarded = request.headers().get_all("x-forwarded-for").iter().next_back();
    let forwarded = forwarded.and_then(|list| list.to_str().ok()?.rsplit(',').next()?.trim().parse().ok());
    forwarded.or_else(|| Some(request.extensions().get::<ConnectInfo<SocketAddr>>()?.ip()))
}

/// Reads or changes the draft of the current request.
pub(crate) fn with<T: Default>(access: impl FnOnce(&mut Draft) -> T) -> T {
    DRAFT.try_with(|draft| access(&mut draft.lock())).unwrap_or_default()
}

/// Lets work in another task belong to the current request.
pub(crate) fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    DRAFT.scope(DRAFT.try_with(Arc::clone).unwrap_or_default(), work)
}

/// Returns the name for the releases, deployments and events of the current request.
pub(crate) fn author() -> String {
    with(|draft| if draft.is_platform { String::new() } else { draft.entry.actor.clone() })
}

/// Replaces the endpoint's summary by a more exact text, which must hold no secret.
pub(crate) fn describe(text: String) {
    with(|draft| draft.entry.description = text);
}

pub(crate) fn mark_harmless() {
    with(|draft| draft.is_harmless = true);
}

pub(crate) fn refuse(reason: &str) {
    with(|draft| (draft.entry.kind, draft.entry.description) = (AuditKind::Refusal, reason.to_owned()));
}

pub(crate) fn concerns_team(team: &str) {
    with(|draft| {
        if draft.entry.team.is_empty() {
            team.clone_into(&mut draft.entry.team);
        }
    });
}

/// The entry names the first app that was checked.
pub(crate) fn concerns_app(owned: &OwnedApp, may_reveal: bool) {
    with(|draft| {
        draft.may_reveal = Some(may_reveal && draft.may_reveal != Some(false));
        if draft.app_id.is_none() {
            draft.app_id = Some(owned.id);
            draft.entry.app.clone_from(&owned.app.name);
            draft.entry.team.clone_from(&owned.team);
        }
    });
}

/// Adds the request's entry to its first transaction.
pub(crate) async fn write_with_change(sql: &mut PgConnection) -> Result<()> {
    match with(|draft| std::mem::take(&mut draft.is_due).then(|| draft.clone())) {
        Some(draft) => store::audit::insert(sql, &draft.entry, draft.app_id).await,
        None => Ok(()),
    }
}

/// Records that the response shows these secrets.
pub(crate) async fn write_reveal(api: &ApiState, names: BTreeSet<String>) -> Result<()> {
    let mut draft = with(|draft| draft.clone());
    draft.entry.kind = AuditKind::Reveal;
    draft.entry.description = format!("Reveal {}", Vec::from_iter(names).join(", "));

    // During a drain or an update, the daemons read all formations several times a second.
    let is_polling = draft.entry.actor == crate::auth::CLUSTER_KEY && draft.app_id.is_none();
    if is_polling && api.repeats.is_repeat(&draft.entry) {
        return Ok(());
    }
    draft.write_alone(api).await
}
