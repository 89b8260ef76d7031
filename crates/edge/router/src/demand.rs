//! Measures the requests for a service that sleeps or scales by its requests. Other services have no meter.

use std::sync::Arc;
use std::time::{Duration, Instant};

use flynn_types::scaling::DemandRule;
use http::header::USER_AGENT;
use http::request::Parts;
use parking_lot::Mutex;

/// The router process that this one has replaced names its busy services every second.
const PREDECESSOR_NOTICE_TTL: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Meter {
    state: Mutex<State>,
    /// Held requests pass this one by one.
    pub(crate) turnstile: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct State {
    rule: DemandRule,
    /// When the app's sleep was turned off. The jobs are still starting then, so requests go on waiting for a while.
    sleep_ended_at: Option<Instant>,
    /// A request has found no job, and no job has answered since. Monitors then count, so that they learn the truth.
    may_be_broken: bool,
    /// Requests that are older than the meter may still be open.
    has_uncounted: bool,
    predecessor_busy_at: Option<Instant>,
    reading: Reading,
    read_at: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reading {
    pub(crate) in_flight: u32,
    pub(crate) waiting: usize,
    /// The sum of the durations of all requests so far. Its growth in a second is the mean number of requests in flight.
    pub(crate) request_time: Duration,
}

/// Counts as in flight until it is dropped.
pub(crate) struct CountedRequest(Arc<Meter>);

/// Counts as waiting for a job until it is dropped.
pub(crate) struct WaitingRequest<'a> {
    meter: &'a Meter,
    pub(crate) is_first: bool,
}

impl State {
    fn is_predecessor_busy(&self) -> bool {
        self.predecessor_busy_at.is_some_and(|time| time.elapsed() < PREDECESSOR_NOTICE_TTL)
    }

    fn advance(&mut self) -> &mut Reading {
        let now = Instant::now();
        self.reading.request_time += (now - self.read_at) * self.reading.in_flight;
        self.read_at = now;
        &mut self.reading
    }
}

impl Meter {
    pub(crate) fn new() -> Arc<Self> {
        let state = State {
            rule: DemandRule::default(),
            sleep_ended_at: None,
            may_be_broken: false,
            has_uncounted: true,
            predecessor_busy_at: None,
            reading: Reading::default(),
            read_at: Instant::now(),
        };
        Arc::new(Self { state: Mutex::new(state), turnstile: tokio::sync::Mutex::default() })
    }

    pub(crate) fn set_rule(&self, rule: DemandRule) {
        let mut state = self.state.lock();
        if state.rule.sleeps && !rule.sleeps {
            state.sleep_ended_at = Some(Instant::now());
        }
        state.rule = rule;
    }

    /// Returns `None` for a request that the rule ignores.
    pub(crate) fn count(self: &Arc<Self>, request: &Parts) -> Option<CountedRequest> {
        let mut state = self.state.lock();
        if !state.may_be_broken && state.rule.ignore.iter().any(|entry| matches(entry, request)) {
            return None;
        }
        state.advance().in_flight += 1;
        Some(CountedRequest(Arc::clone(self)))
    }

    /// Whether requests wait for a job, which may take `start_time` to start.
    pub(crate) fn holds_requests(&self, start_time: Duration) -> bool {
        let state = self.state.lock();
        state.rule.sleeps || state.sleep_ended_at.is_some_and(|time| time.elapsed() < start_time)
    }

    /// Returns `None` if `limit` requests are waiting already.
    pub(crate) fn begin_wait(&self, limit: usize) -> Option<WaitingRequest<'_>> {
        let mut state = self.state.lock();
        if state.reading.waiting >= limit {
            return None;
        }
        state.reading.waiting += 1;
        Some(WaitingRequest { meter: self, is_first: state.reading.waiting == 1 })
    }

    pub(crate) fn mark_predecessor_busy(&self) {
        self.state.lock().predecessor_busy_at = Some(Instant::now());
    }

    /// Until the service's backends have been idle once, a WebSocket that is older than the meter may be open.
    pub(crate) fn read(&self, are_backends_busy: impl FnOnce() -> bool) -> Reading {
        let mut state = self.state.lock();
        state.has_uncounted = state.has_uncounted && are_backends_busy();

        let mut reading = *state.advance();
        reading.in_flight = reading.in_flight.max((state.has_uncounted || state.is_predecessor_busy()).into());
        reading
    }
}

/// An entry is a whole path, or a part of the user agent in any case.
fn matches(entry: &str, request: &Parts) -> bool {
    if entry.starts_with('/') {
        return request.uri.path() == entry;
    }
    let Some(agent) = request.headers.get(USER_AGENT) else { return false };
    agent.as_bytes().windows(entry.len().max(1)).any(|part| part.eq_ignore_ascii_case(entry.as_bytes()))
}

impl CountedRequest {
    pub(crate) fn record_answer(&self, has_answer: bool) {
        self.0.state.lock().may_be_broken = !has_answer;
    }
}

impl Drop for CountedRequest {
    fn drop(&mut self) {
        self.0.state.lock().advance().in_flight -= 1;
    }
}

impl Drop for WaitingRequest<'_> {
    fn drop(&mut self) {
        self.meter.state.lock().reading.waiting -= 1;
    }
}
