//! Keeps strangers and polling programs from filling the audit log.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use flynn_types::access::AuditEntry;
use parking_lot::Mutex;

/// Bounds the space that strangers can fill. Further refusals go only to the controller's own log.
const MAX_ANONYMOUS_REFUSALS: u32 = 60;
const REFUSAL_WINDOW: Duration = Duration::from_secs(60);
const REPEAT_WINDOW: Duration = Duration::from_secs(60);

/// Counts the refusals of unknown callers since the start of a window.
#[derive(Default)]
pub struct RefusalLimiter(Mutex<Option<(Instant, u32)>>);

impl RefusalLimiter {
    pub fn admits(&self) -> bool {
        let mut window = self.0.lock();
        window.take_if(|(start, _)| start.elapsed() > REFUSAL_WINDOW);
        let (_, count) = window.get_or_insert((Instant::now(), 0));
        *count += 1;
        *count <= MAX_ANONYMOUS_REFUSALS
    }
}

/// Remembers the requests for lists that were recorded a moment ago.
#[derive(Default)]
pub struct RepeatFilter(Mutex<BTreeMap<[String; 4], Instant>>);

impl RepeatFilter {
    pub fn is_repeat(&self, entry: &AuditEntry) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|_, recorded| recorded.elapsed() < REPEAT_WINDOW);

        let key = [entry.actor.clone(), entry.address.clone(), entry.request.clone(), entry.description.clone()];
        let is_repeat = recent.contains_key(&key);
        recent.entry(key).or_insert_with(Instant::now);
        is_repeat
    }
}
