//! Tracks the services and certificate domains that routes depend on.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use tokio::sync::watch;

/// Names, as sources see them.
pub(crate) type Names = Arc<BTreeSet<Arc<str>>>;

/// Names, each with the number of routes that use it. Adding and removing take constant time.
pub(crate) struct RefCountedNames {
    counts: HashMap<Arc<str>, usize>,
    is_changed: bool,
    sender: watch::Sender<Names>,
}

impl RefCountedNames {
    pub(crate) fn new() -> (Self, watch::Receiver<Names>) {
        let (sender, view) = watch::channel(Names::default());
        (Self { counts: HashMap::new(), is_changed: false, sender }, view)
    }

    /// Adds one reference to `name`.
    pub(crate) fn add(&mut self, name: &str) {
        match self.counts.get_mut(name) {
            Some(count) => *count += 1,
            None => {
                self.counts.insert(name.into(), 1);
                self.is_changed = true;
            }
        }
    }

    /// Removes one reference to `name`.
    pub(crate) fn remove(&mut self, name: &str) {
        let Some(count) = self.counts.get_mut(name) else { return };
        *count -= 1;
        if *count == 0 {
            self.counts.remove(name);
            self.is_changed = true;
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.counts.contains_key(name)
    }

    /// Notifies sources if the set has changed. Returns whether any name was added or removed since the last call.
    pub(crate) fn publish(&mut self) -> bool {
        let is_changed = std::mem::take(&mut self.is_changed);
        if is_changed {
            let names: BTreeSet<Arc<str>> = self.counts.keys().cloned().collect();
            self.sender.send_if_modified(|current| {
                let is_changed = **current != names;
                if is_changed {
                    *current = Arc::new(names);
                }
                is_changed
            });
        }
        is_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_published_while_a_route_needs_them() {
        let (mut names, mut view) = RefCountedNames::new();
        let mut published = |names: &mut RefCountedNames| {
            names.publish();
            let changed = view.has_changed().unwrap();
            let now: Vec<String> = view.borrow_and_update().iter().map(ToString::to_string).collect();
            (changed, now)
        };
        names.add("a");
        names.add("b");
        names.add("a");
        assert_eq!(published(&mut names), (true, vec!["a".into(), "b".into()]));
        names.remove("a");
        names.remove("unknown");
        assert_eq!(published(&mut names), (false, vec!["a".into(), "b".into()]));
        names.remove("a");
        names.add("a");
        assert_eq!(published(&mut names), (false, vec!["a".into(), "b".into()]), "it came back before anybody looked");
        names.remove("a");
        assert_eq!(published(&mut names), (true, vec!["b".into()]));
        assert!(names.contains("b") && !names.contains("a"));
    }
}
