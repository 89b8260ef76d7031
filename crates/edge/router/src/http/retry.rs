//! Decides whether a failed request is sent again, and whether its backend is to blame. Pure.

use http::Method;

use crate::validated_route::BackendProtocol;

const MAX_RETRIES: usize = 2;

/// One try to send a request to a backend.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt<'a> {
    pub(super) method: &'a Method,
    pub(super) protocol: BackendProtocol,
    pub(super) upgrade: bool,
    /// The connection came from the pool.
    pub(super) reused: bool,
    /// How often the request was sent before.
    pub(super) retries: usize,
}

/// Why an attempt got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The connection closed before the request was written.
    Unsent,
    /// An HTTP/2 backend refused the stream without processing it.
    Refused,
    /// The connection broke. The backend may have processed the request.
    Broken,
    /// The backend does not respond to probes either, and there is another one.
    Hung,
    /// The client has waited long enough, or the response is invalid.
    Final,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RetryDecision {
    pub(super) retry: bool,
    pub(super) backend: BackendVerdict,
}

/// The consequence of a failure for its backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackendVerdict {
    /// It may get the request again.
    Keep,
    /// This request avoids it. The probe has ejected it already.
    Skip,
    /// This request avoids it, and the failure counts towards its ejection.
    Penalize,
}

impl Attempt<'_> {
    /// Whether the request may go elsewhere while a hung backend still has it. That backend may process it later, after
    /// newer requests, so it must not change anything.
    pub(super) fn may_abandon(&self) -> bool {
        self.has_retries_left() && self.method.is_safe()
    }

    fn has_retries_left(&self) -> bool {
        self.retries < MAX_RETRIES
            && !self.upgrade
            && (is_idempotent(self.method) || self.protocol == BackendProtocol::H2c)
    }
}

/// Returns what follows a failure. Bodies are not buffered, so there is no retry once `body_started`.
pub(super) fn decide(attempt: &Attempt<'_>, failure: FailureKind, body_started: bool) -> RetryDecision {
    let backend = match failure {
        FailureKind::Hung => BackendVerdict::Skip,
        FailureKind::Refused => BackendVerdict::Keep,
        // Backends may close idle connections at any time.
        _ if attempt.reused => BackendVerdict::Keep,
        _ => BackendVerdict::Penalize,
    };
    let is_safe = match failure {
        FailureKind::Refused | FailureKind::Hung => attempt.has_retries_left(),
        FailureKind::Unsent if attempt.reused => true,
        FailureKind::Unsent | FailureKind::Broken => attempt.has_retries_left() && is_idempotent(attempt.method),
        FailureKind::Final => false,
    };
    RetryDecision { retry: is_safe && !body_started, backend }
}

/// Whether a request that comes twice does the same as one that comes once (RFC 9110 section 9.2.2).
fn is_idempotent(method: &Method) -> bool {
    [Method::GET, Method::HEAD, Method::OPTIONS, Method::TRACE, Method::PUT, Method::DELETE].contains(method)
}

#[cfg(test)]
mod tests {
    use super::BackendVerdict::{Keep, Penalize, Skip};
    use super::FailureKind::{Broken, Final, Hung, Refused, Unsent};
    use super::*;

    const GET: Attempt<'_> =
        Attempt { method: &Method::GET, protocol: BackendProtocol::Http1, upgrade: false, reused: false, retries: 0 };
    const PUT: Attempt<'_> = Attempt { method: &Method::PUT, ..GET };
    const POST: Attempt<'_> = Attempt { method: &Method::POST, ..GET };

    #[test]
    fn a_request_is_retried_only_if_it_cannot_take_effect_twice() {
        let grpc = Attempt { protocol: BackendProtocol::H2c, ..POST };
        for (attempt, failure, retry, backend) in [
            (GET, Broken, true, Penalize),
            (PUT, Broken, true, Penalize),
            (POST, Broken, false, Penalize),
            (POST, Unsent, false, Penalize),
            (Attempt { reused: true, ..GET }, Broken, true, Keep),
            (Attempt { reused: true, ..POST }, Broken, false, Keep),
            (Attempt { reused: true, ..POST }, Unsent, true, Keep),
            (grpc, Refused, true, Keep),
            (grpc, Broken, false, Penalize),
            (GET, Hung, true, Skip),
            (GET, Final, false, Penalize),
            (Attempt { upgrade: true, ..GET }, Broken, false, Penalize),
            (Attempt { retries: 1, ..GET }, Broken, true, Penalize),
            (Attempt { retries: 2, ..GET }, Broken, false, Penalize),
            (Attempt { retries: 2, ..grpc }, Refused, false, Keep),
        ] {
            assert_eq!(decide(&attempt, failure, false), RetryDecision { retry, backend }, "{attempt:?} {failure:?}");
            assert_eq!(decide(&attempt, failure, true), RetryDecision { retry: false, backend }, "with a body");
        }
    }

    #[test]
    fn only_requests_that_change_nothing_leave_a_hung_backend() {
        assert_eq!([GET, PUT, POST].map(|attempt| attempt.may_abandon()), [true, false, false]);
    }
}
