//! Decides the next action for a domain. Pure: equal inputs give equal results, including the jitter.

use std::collections::BTreeSet;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_tasks::exponential_delay;
use sha2::{Digest as _, Sha256};

use crate::challenge::ChallengeKind;
use crate::domain::Domain;
use crate::record::{CertificateRecord, Failure, IssuedCertificate, OpenOrder, RenewalWindow};
use crate::settings::{Settings, Timing};

/// The next step for a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Place a new order with this challenge.
    Order(ChallengeKind),
    /// Resume the open order.
    Resume(OpenOrder),
    /// Delete the domain's record.
    Remove,
    /// Do nothing until this time.
    Wait(DateTime<Utc>),
}

/// Decides for one domain. `managed` is its stored record; it is `desired` if a route names it.
pub fn next_action(
    managed: Option<&CertificateRecord>,
    desired: bool,
    settings: &Settings,
    now: DateTime<Utc>,
) -> Action {
    let Some(managed) = managed else { return Action::Order(challenge(None, settings)) };
    let renewal = managed.renewal.as_ref();
    let due = managed.issued.as_ref().map(|issued| renew_at(&managed.domain, issued, renewal, settings));
    if !desired {
        // Keep the certificate until its renewal is due, in case the route is added again.
        return due.filter(|due| now < *due).map_or(Action::Remove, Action::Wait);
    }
    let allowed = managed.failure.as_ref().map(|failure| failure.retry_at);
    let open = managed.order.as_ref().filter(|order| order.directory == settings.directory);
    // An open order is resumed whether or not the renewal is due.
    let start = match (open, due, allowed) {
        (Some(_), _, allowed) => allowed,
        (None, due, allowed) => due.max(allowed),
    };
    match (start.filter(|start| now < *start), open) {
        (Some(start), _) => Action::Wait(start),
        (None, Some(open)) => Action::Resume(open.clone()),
        (None, None) => Action::Order(challenge(Some(managed), settings)),
    }
}

/// Whether a wildcard spares a name its own certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    None,
    /// The wildcard is being ordered, and nothing has failed yet.
    Expected,
    Issued,
}

/// Decides from the record of a wildcard that a route asks for. If the wildcard cannot be renewed, the names get their own
/// certificates when a sixth of its lifetime is left, which is half of the time for its renewal.
pub fn coverage(wildcard: Option<&CertificateRecord>, now: DateTime<Utc>) -> Coverage {
    let has_failed = wildcard.is_some_and(|record| record.failure.is_some());
    let issued = wildcard.and_then(|record| record.issued.as_ref());
    let lasts = issued.is_some_and(|issued| now < issued.not_after - (issued.not_after - issued.not_before) / 6);

    match (lasts, has_failed) {
        (true, _) => Coverage::Issued,
        (false, false) => Coverage::Expected,
        (false, true) => Coverage::None,
    }
}

/// Chooses a challenge that has not just failed: the last successful one if possible, otherwise the preferred one.
pub(crate) fn challenge(managed: Option<&CertificateRecord>, settings: &Settings) -> ChallengeKind {
    let refused = managed.and_then(|managed| managed.failure.as_ref()).map(|failure| &failure.refused);
    let worked = managed.and_then(|managed| managed.issued.as_ref()).map(|issued| issued.challenge);
    let offered = || settings.challenges.iter().copied();
    let worked = worked.filter(|worked| offered().any(|kind| kind == *worked));
    let open = |kind: &ChallengeKind| refused.is_none_or(|refused| !refused.contains(kind));
    worked.into_iter().chain(offered()).find(open).or_else(|| offered().next()).unwrap_or(ChallengeKind::Http01)
}

/// Returns when to renew a certificate: within the suggested window, but no later than when a tenth of its lifetime is
/// left. The window of a revoked certificate is in the past. Without a valid window, returns [`due_at`].
pub fn renew_at(
    domain: &Domain,
    issued: &IssuedCertificate,
    window: Option<&RenewalWindow>,
    settings: &Settings,
) -> DateTime<Utc> {
    let window = window.filter(|window| issued.directory == settings.directory && window.start < window.end);
    let Some(RenewalWindow { start, end, .. }) = window else { return due_at(domain, issued, settings) };
    let length = (*end - *start).to_std().unwrap_or_default();
    let suggested = *start + delta(length.mul_f64(jitter_fraction(domain, 0)));
    suggested.min(issued.not_after - (issued.not_after - issued.not_before) / 10)
}

/// Returns the default renewal time: immediately if another certificate authority issued the certificate, otherwise
/// when a third of its lifetime is left, at most [`Timing::renew_before`]. Jitter takes up to a tenth off that margin, to
/// spread the renewals of certificates that were issued together.
pub fn due_at(domain: &Domain, issued: &IssuedCertificate, settings: &Settings) -> DateTime<Utc> {
    if issued.directory != settings.directory {
        return issued.not_before;
    }
    let life = (issued.not_after - issued.not_before).to_std().unwrap_or_default();
    let before = (life / 3).min(settings.timing.renew_before);
    let jitter = before.mul_f64(0.1 * jitter_fraction(domain, 0));
    issued.not_after - delta(before - jitter)
}

/// The parts of an error that affect the next attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cause {
    /// For an operator.
    pub message: String,
    /// URN of the server's problem.
    pub problem: Option<String>,
    /// The server's `Retry-After`.
    pub retry_after: Option<Duration>,
    /// The authority could not verify this challenge.
    pub refused: Option<ChallengeKind>,
}

/// Returns the updated failure record. An untried challenge is tried immediately; otherwise the delay doubles.
pub fn next_failure(managed: &CertificateRecord, cause: Cause, settings: &Settings, now: DateTime<Utc>) -> Failure {
    let before = managed.failure.as_ref();
    let mut refused = before.map(|failure| failure.refused.clone()).unwrap_or_default();
    refused.extend(cause.refused);
    let other_left = cause.refused.is_some() && settings.challenges.iter().any(|kind| !refused.contains(kind));
    let mut count = before.map_or(0, |failure| failure.count);
    let mut last_error = cause.message;
    if let Some(before) = before.filter(|before| cause.refused.is_some() && !before.refused.is_empty()) {
        last_error = format!("{last_error}; before that: {}", first_part(&before.last_error));
    }
    let mut delay = Duration::ZERO;
    if !other_left {
        count = count.saturating_add(1);
        refused = BTreeSet::new();
        delay = retry_delay(&managed.domain, count, &settings.timing);
    }
    let requested = cause.retry_after.unwrap_or_default().min(settings.timing.max_retry_after);
    let retry_at = now + delta(delay.max(requested));
    Failure { count, last_error, problem: cause.problem, last_error_at: now, retry_at, refused }
}

/// Returns the message without the earlier failures appended to it.
fn first_part(message: &str) -> &str {
    message.split("; before that: ").next().unwrap_or_default()
}

/// Returns the delay after `count` failures. Jitter shortens it by up to a tenth.
fn retry_delay(domain: &Domain, count: u32, timing: &Timing) -> Duration {
    let delay = exponential_delay(timing.min_retry_delay, timing.max_retry_delay, count.saturating_sub(1));
    delay - delay.mul_f64(0.1 * jitter_fraction(domain, count))
}

/// A number from 0 to 1 that differs between domains and rounds.
fn jitter_fraction(domain: &Domain, round: u32) -> f64 {
    let hash = Sha256::new().chain_update(domain.as_str()).chain_update(round.to_le_bytes()).finalize();
    f64::from(u16::from_le_bytes([hash[0], hash[1]])) / f64::from(u16::MAX)
}

fn delta(duration: Duration) -> TimeDelta {
    TimeDelta::from_std(duration).unwrap_or(TimeDelta::MAX)
}

#[cfg(test)]
mod tests;
