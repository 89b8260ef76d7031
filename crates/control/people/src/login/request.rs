//! The facts about a request to the site: its origin, and its entry of the audit log.

use flynn_core::audit;
use flynn_types::access::AuditKind;

/// The site's address, such as `https://dashboard.example.com`.
#[derive(Clone)]
pub(super) struct Origin(pub(super) String);

/// Puts the request into the audit log, together with the change that it commits next.
pub(super) fn record(kind: AuditKind, email: &str, description: &str) {
    audit::with(|draft| {
        draft.is_due = true;
        draft.entry.kind = kind;
        draft.entry.actor = email.to_owned();
        draft.entry.description = description.to_owned();
    });
}
