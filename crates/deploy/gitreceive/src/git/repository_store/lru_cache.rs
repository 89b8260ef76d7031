//! An LRU cache of local repository copies, limited by size and age.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

/// The total size limit. The most recently used copy always stays.
const MAX_BYTES: u64 = 4 << 30;
/// Copies that are unused for this long are evicted.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(3600);

/// Copies by name. A copy in use outlives its eviction.
#[derive(Debug)]
pub(crate) struct LruCache<T> {
    entries: HashMap<String, CacheEntry<T>>,
}

#[derive(Debug)]
struct CacheEntry<T> {
    copy: Arc<T>,
    bytes: u64,
    used: Instant,
}

impl<T> Default for LruCache<T> {
    fn default() -> Self {
        Self { entries: HashMap::new() }
    }
}

impl<T> LruCache<T> {
    pub(crate) fn get(&mut self, name: &str, now: Instant) -> Option<Arc<T>> {
        let entry = self.entries.get_mut(name)?;
        entry.used = now;
        Some(Arc::clone(&entry.copy))
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.entries.remove(name);
    }

    /// Replaces the copy of this name.
    pub(crate) fn insert(&mut self, name: &str, copy: Arc<T>, bytes: u64, now: Instant) {
        self.entries.insert(name.to_owned(), CacheEntry { copy, bytes, used: now });
        self.evict(now);
    }

    /// Evicts expired copies, then the least recently used ones until the rest fit.
    pub(crate) fn evict(&mut self, now: Instant) {
        self.entries.retain(|_, entry| now.duration_since(entry.used) < MAX_AGE);
        while self.entries.len() > 1 && self.entries.values().map(|entry| entry.bytes).sum::<u64>() > MAX_BYTES {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.used).map(|(name, _)| name.clone());
            drop(oldest.and_then(|name| self.entries.remove(&name)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_evicted_by_age_and_total_size() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut copies = LruCache::default();
        for (second, name) in [(0, "a"), (1, "b"), (2, "c")] {
            copies.insert(name, Arc::new(()), MAX_BYTES / 3, at(second));
        }
        assert!(copies.get("a", at(3)).is_some(), "all of them fit");
        copies.insert("d", Arc::new(()), MAX_BYTES / 3, at(4));
        let cached = |copies: &LruCache<()>| ["a", "b", "c", "d"].map(|name| copies.entries.contains_key(name));
        assert_eq!(cached(&copies), [true, false, true, true], "the least recently used copy is evicted");
        copies.insert("d", Arc::new(()), MAX_BYTES * 2, at(5));
        assert_eq!(cached(&copies), [false, false, false, true]);
        copies.evict(at(5) + MAX_AGE);
        assert_eq!(cached(&copies), [false; 4]);
    }
}
