//! Copies of what is kept elsewhere: those that were used lately, up to a size.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

/// Bytes of all copies together; the newest stays in any case.
const MOST: u64 = 4 << 30;
/// What nobody has asked for in this time goes.
pub(crate) const AGE: Duration = Duration::from_secs(3600);

/// Copies by name. What is in use outlives its place here.
#[derive(Debug)]
pub(crate) struct Copies<T> {
    kept: HashMap<String, CacheEntry<T>>,
}

#[derive(Debug)]
struct CacheEntry<T> {
    copy: Arc<T>,
    bytes: u64,
    used: Instant,
}

impl<T> Default for Copies<T> {
    fn default() -> Self {
        Self { kept: HashMap::new() }
    }
}

impl<T> Copies<T> {
    pub(crate) fn get(&mut self, name: &str, now: Instant) -> Option<Arc<T>> {
        let kept = self.kept.get_mut(name)?;
        kept.used = now;
        Some(Arc::clone(&kept.copy))
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.kept.remove(name);
    }

    /// Replaces the copy of this name.
    pub(crate) fn insert(&mut self, name: &str, copy: Arc<T>, bytes: u64, now: Instant) {
        self.kept.insert(name.to_owned(), CacheEntry { copy, bytes, used: now });
        self.evict(now);
    }

    /// Forgets what is too old, and the oldest of what is too much.
    pub(crate) fn evict(&mut self, now: Instant) {
        self.kept.retain(|_, kept| now.duration_since(kept.used) < AGE);
        while self.kept.len() > 1 && self.kept.values().map(|kept| kept.bytes).sum::<u64>() > MOST {
            let oldest = self.kept.iter().min_by_key(|(_, kept)| kept.used).map(|(name, _)| name.clone());
            drop(oldest.and_then(|name| self.kept.remove(&name)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_go_when_they_are_old_or_too_large_together() {
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let mut copies = Copies::default();
        for (second, name) in [(0, "a"), (1, "b"), (2, "c")] {
            copies.insert(name, Arc::new(()), MOST / 3, at(second));
        }
        assert!(copies.get("a", at(3)).is_some(), "all of them fit");
        copies.insert("d", Arc::new(()), MOST / 3, at(4));
        let there = |copies: &Copies<()>| ["a", "b", "c", "d"].map(|name| copies.kept.contains_key(name));
        assert_eq!(there(&copies), [true, false, true, true], "the one that was used least lately goes");
        copies.insert("d", Arc::new(()), MOST * 2, at(5));
        assert_eq!(there(&copies), [false, false, false, true]);
        copies.evict(at(5) + AGE);
        assert_eq!(there(&copies), [false; 4]);
    }
}
