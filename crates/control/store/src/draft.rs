//! The facts about the current request from which its entry of the audit log is made.
//!
//! The draft is local to the request's task, so every `Change` commits it without the handler's help. Outside of a request,
//! the functions of this module do nothing.

use std::sync::Arc;

use flynn_types::access::{AuditEntry, AuditKind};
use parking_lot::Mutex;
use uuid::Uuid;

tokio::task_local! {
    static DRAFT: Arc<Mutex<Draft>>;
}

/// The facts about the current request.
#[derive(Clone, Default)]
pub struct Draft {
    pub entry: AuditEntry,
    pub app_id: Option<Uuid>,
    /// The further apps that the request touches. Each gets a copy of the entry.
    pub other_apps: Vec<ConcernedApp>,
    /// The request changes something, and its entry is not written yet.
    pub is_due: bool,
    /// A component acts on its own, which makes no entries but refusals.
    pub is_platform: bool,
    pub is_authenticated: bool,
    /// Whether the caller may see the variables of all apps that were checked; `None` before the first.
    pub may_reveal: Option<bool>,
    /// The handler vouches that the response has no secret that the caller did not send.
    pub is_harmless: bool,
}

/// An app that moves is concerned twice, once in each team.
#[derive(Clone, PartialEq, Eq)]
pub struct ConcernedApp {
    pub id: Uuid,
    pub name: String,
    pub team: String,
}

/// Runs `work` with a draft of its own. Returns its output, and what has become of the draft.
pub async fn collect<T>(draft: Draft, work: impl Future<Output = T>) -> (T, Draft) {
    let shared = Arc::new(Mutex::new(draft));
    let output = DRAFT.scope(shared.clone(), work).await;
    let draft = shared.lock().clone();
    (output, draft)
}

/// Reads or changes the draft of the current request.
pub fn with<T: Default>(access: impl FnOnce(&mut Draft) -> T) -> T {
    DRAFT.try_with(|draft| access(&mut draft.lock())).unwrap_or_default()
}

/// Lets work in another task belong to the current request.
pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    DRAFT.scope(DRAFT.try_with(Arc::clone).unwrap_or_default(), work)
}

/// Returns the name for the releases, deployments and events of the current request.
pub fn author() -> String {
    with(|draft| if draft.is_platform { String::new() } else { draft.entry.actor.clone() })
}

/// Replaces the endpoint's summary by a more exact text, which must hold no secret.
pub fn describe(text: String) {
    with(|draft| draft.entry.description = text);
}

pub fn mark_harmless() {
    with(|draft| draft.is_harmless = true);
}

pub fn refuse(reason: &str) {
    with(|draft| (draft.entry.kind, draft.entry.description) = (AuditKind::Refusal, reason.to_owned()));
}

pub fn concerns_team(team: &str) {
    with(|draft| {
        if draft.entry.team.is_empty() {
            team.clone_into(&mut draft.entry.team);
        }
    });
}
