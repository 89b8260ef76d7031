//! The list of a repository's packs and refs in the blob store. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// More packs trigger a compaction: each costs a request per copy, and git searches all of them.
const MAX_PACKS: usize = 24;
/// Bytes of garbage that force pushes may leave before a full compaction.
const MAX_GARBAGE: u64 = 64 << 20;

/// A stored repository. Each push adds at most one pack and updates the refs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Manifest {
    /// The version of the Go implementation's repository archive that the packs build on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) base: Option<String>,
    pub(crate) packs: Vec<Pack>,
    /// Empty while only the archive has the refs.
    #[serde(flatten)]
    pub(crate) state: RefState,
}

/// A git packfile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pack {
    /// The file's name next to the manifest; never reused.
    pub(crate) file: String,
    /// Git's name for the pack, derived from its content.
    pub(crate) name: String,
    /// In bytes.
    pub(crate) size: u64,
}

/// The refs, which can change without new objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RefState {
    /// The content of `HEAD`, which selects a clone's default branch. Never empty.
    pub(crate) head: String,
    /// Commits by the names of branches and tags.
    pub(crate) refs: BTreeMap<String, String>,
    /// Commits whose parents were not sent.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) shallow: BTreeSet<String>,
}

/// A concurrent change that prevents storing a push.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushConflict {
    #[error("another push has changed {0} meanwhile")]
    Changed(String),
    #[error("the repository was repacked meanwhile")]
    Repacked,
}

/// A strategy for merging packs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compaction {
    /// Merges small packs until each is twice as large as the next.
    Geometric,
    /// Creates one pack of all reachable objects.
    Full,
}

impl Manifest {
    /// Applies a push that started from the manifest `original` and changed its refs from `before` to `after`.
    /// Idempotent. Usually `self` still equals `original`.
    pub(crate) fn with_push(
        &self,
        original: &Self,
        before: &RefState,
        after: &RefState,
        packs: &[Pack],
    ) -> Result<Self, PushConflict> {
        // The pushed objects may depend on any of the original packs.
        if self.base != original.base || original.packs.iter().any(|pack| !self.packs.contains(pack)) {
            return Err(PushConflict::Repacked);
        }
        let mut state = if self.state.head.is_empty() { before.clone() } else { self.state.clone() };
        for name in before.refs.keys().chain(after.refs.keys()) {
            let old = before.refs.get(name);
            let new = after.refs.get(name);
            if old == new {
                continue;
            }
            let current = state.refs.get(name);
            if current != old && current != new {
                return Err(PushConflict::Changed(name.clone()));
            }
            match new {
                Some(commit) => drop(state.refs.insert(name.clone(), commit.clone())),
                None => drop(state.refs.remove(name)),
            }
        }
        state.shallow.extend(after.shallow.iter().cloned());
        if state.head == before.head {
            state.head.clone_from(&after.head);
        }
        let new = packs.iter().filter(|pack| !self.packs.contains(pack));
        Ok(Self { base: self.base.clone(), packs: self.packs.iter().chain(new).cloned().collect(), state })
    }

    /// Returns the compaction that is due. The thresholds keep total uploads at a small multiple of the pushed bytes.
    pub(crate) fn compaction(&self) -> Option<Compaction> {
        let sum: u64 = self.packs.iter().map(|pack| pack.size).sum();
        let largest = self.packs.iter().map(|pack| pack.size).max().unwrap_or_default();
        let many = self.packs.len() > MAX_PACKS;
        if (many && self.base.is_some()) || sum - largest > largest + MAX_GARBAGE {
            return Some(Compaction::Full);
        }
        many.then_some(Compaction::Geometric)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack(name: &str, size: u64) -> Pack {
        Pack { file: format!("{name}.pack"), name: name.into(), size }
    }

    fn state(refs: &[(&str, &str)]) -> RefState {
        let refs = refs.iter().map(|(name, commit)| ((*name).to_owned(), (*commit).to_owned())).collect();
        RefState { head: "ref: refs/heads/main".into(), refs, ..RefState::default() }
    }

    fn manifest(packs: &[&str], refs: &[(&str, &str)]) -> Manifest {
        Manifest { base: None, packs: packs.iter().map(|name| pack(name, 1)).collect(), state: state(refs) }
    }

    #[test]
    fn concurrent_pushes_merge_or_conflict() {
        let original = manifest(&["a"], &[("main", "1"), ("old", "1")]);
        let push = |current: &Manifest, after: &[(&str, &str)]| {
            current.with_push(&original, &original.state, &state(after), &[pack("mine", 1)])
        };
        for (name, current, after, expected) in [
            ("nobody else", &original, [("main", "2")], Ok(manifest(&["a", "mine"], &[("main", "2")]))),
            (
                "another branch",
                &manifest(&["a", "b"], &[("main", "1"), ("old", "1"), ("new", "3")]),
                [("main", "2")],
                Ok(manifest(&["a", "b", "mine"], &[("main", "2"), ("new", "3")])),
            ),
            (
                "the same branch",
                &manifest(&["a", "b"], &[("main", "3"), ("old", "1")]),
                [("main", "2")],
                Err(PushConflict::Changed("main".into())),
            ),
            ("packed", &manifest(&["c"], &[("main", "1"), ("old", "1")]), [("main", "2")], Err(PushConflict::Repacked)),
        ] {
            assert_eq!(push(current, &after), expected, "{name}");
            if let Ok(next) = expected {
                assert_eq!(push(&next, &after), Ok(next.clone()), "{name}, and its answer was lost");
            }
        }
    }

    #[test]
    fn the_first_push_to_an_archive_records_all_refs() {
        let archive = Manifest { base: Some("v1".into()), ..Manifest::default() };
        let before = state(&[("main", "1"), ("x", "1")]);
        let after = state(&[("main", "2"), ("x", "1")]);
        let next = archive.with_push(&archive, &before, &after, &[pack("a", 1)]).unwrap();
        assert_eq!(next, Manifest { base: archive.base.clone(), packs: vec![pack("a", 1)], state: after });
        let text = serde_json::to_string(&next).unwrap();
        assert_eq!(serde_json::from_str::<Manifest>(&text).unwrap(), next, "{text}");
    }

    #[test]
    fn packs_are_joined_when_there_are_many_or_much_waste() {
        let due = |base: Option<&str>, sizes: Vec<u64>| {
            let packs = sizes.into_iter().map(|size| pack("a", size)).collect();
            Manifest { base: base.map(str::to_owned), packs, ..Manifest::default() }.compaction()
        };
        assert_eq!(due(None, vec![]), None);
        assert_eq!(due(None, vec![1 << 30, 1 << 20, 1 << 20]), None);
        assert_eq!(due(None, vec![1; 25]), Some(Compaction::Geometric));
        assert_eq!(due(Some("v1"), vec![1; 25]), Some(Compaction::Full));
        assert_eq!(due(None, vec![40 << 20; 4]), Some(Compaction::Full));
    }
}
