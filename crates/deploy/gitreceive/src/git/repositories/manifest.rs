//! What a repository is made of, as the blob store has it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// More packs than these are made fewer: each is a request when a copy is made, and git looks into all of them.
const MOST_PACKS: usize = 24;
/// What forced pushes may leave behind, in bytes, before it is looked for.
const WASTE: u64 = 64 << 20;

/// A repository. Each push adds a pack at most, and names what branches are now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Manifest {
    /// Version of the archive of the whole repository that was there first, as the Go implementation wrote them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) base: Option<String>,
    pub(crate) packs: Vec<Pack>,
    /// Nothing where only the archive knows it.
    #[serde(flatten)]
    pub(crate) state: State,
}

/// Objects of git.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pack {
    /// Beside the manifest; never used twice.
    pub(crate) file: String,
    /// As git calls it, which follows from its content.
    pub(crate) name: String,
    /// In bytes.
    pub(crate) size: u64,
}

/// What changes without new objects, too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    /// The file `HEAD`: what clones begin with. Never empty.
    pub(crate) head: String,
    /// Commits by the names of branches and tags.
    pub(crate) refs: BTreeMap<String, String>,
    /// Commits whose parents were not sent.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) shallow: BTreeSet<String>,
}

/// Why a push cannot be added to what there is now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Overtaken {
    #[error("another push has changed {0} meanwhile")]
    Changed(String),
    #[error("the repository was packed anew meanwhile")]
    Packed,
}

/// How packs become fewer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compaction {
    /// Small ones are joined, so that each is twice as large as the next.
    Small,
    /// One is made of all that a branch or tag leads to.
    Whole,
}

impl Manifest {
    /// With a push that took the repository `seen`, whose state was `before`, to `after`; the same once more changes nothing.
    /// Most often nothing else has changed.
    pub(crate) fn with_push(
        &self,
        seen: &Self,
        before: &State,
        after: &State,
        packs: &[Pack],
    ) -> Result<Self, Overtaken> {
        // What was pushed may build upon any of them.
        if self.base != seen.base || seen.packs.iter().any(|pack| !self.packs.contains(pack)) {
            return Err(Overtaken::Packed);
        }
        let mut state = if self.state.head.is_empty() { before.clone() } else { self.state.clone() };
        for name in before.refs.keys().chain(after.refs.keys()) {
            let (old, new) = (before.refs.get(name), after.refs.get(name));
            if old == new {
                continue;
            }
            let now = state.refs.get(name);
            if now != old && now != new {
                return Err(Overtaken::Changed(name.clone()));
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

    /// What is due, so that all pushes together move a small multiple of what they bring.
    pub(crate) fn compaction(&self) -> Option<Compaction> {
        let sum: u64 = self.packs.iter().map(|pack| pack.size).sum();
        let largest = self.packs.iter().map(|pack| pack.size).max().unwrap_or_default();
        let many = self.packs.len() > MOST_PACKS;
        if (many && self.base.is_some()) || sum - largest > largest + WASTE {
            return Some(Compaction::Whole);
        }
        many.then_some(Compaction::Small)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack(name: &str, size: u64) -> Pack {
        Pack { file: format!("{name}.pack"), name: name.into(), size }
    }

    fn state(refs: &[(&str, &str)]) -> State {
        let refs = refs.iter().map(|(name, commit)| ((*name).to_owned(), (*commit).to_owned())).collect();
        State { head: "ref: refs/heads/main".into(), refs, ..State::default() }
    }

    fn manifest(packs: &[&str], refs: &[(&str, &str)]) -> Manifest {
        Manifest { base: None, packs: packs.iter().map(|name| pack(name, 1)).collect(), state: state(refs) }
    }

    #[test]
    fn pushes_at_once_are_both_kept_or_one_is_told() {
        let seen = manifest(&["a"], &[("main", "1"), ("old", "1")]);
        let push = |now: &Manifest, after: &[(&str, &str)]| {
            now.with_push(&seen, &seen.state, &state(after), &[pack("mine", 1)])
        };
        for (name, now, after, wanted) in [
            ("nobody else", &seen, [("main", "2")], Ok(manifest(&["a", "mine"], &[("main", "2")]))),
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
                Err(Overtaken::Changed("main".into())),
            ),
            ("packed", &manifest(&["c"], &[("main", "1"), ("old", "1")]), [("main", "2")], Err(Overtaken::Packed)),
        ] {
            assert_eq!(push(now, &after), wanted, "{name}");
            if let Ok(next) = wanted {
                assert_eq!(push(&next, &after), Ok(next.clone()), "{name}, and its answer was lost");
            }
        }
    }

    #[test]
    fn the_first_push_upon_an_archive_tells_all_branches() {
        let archive = Manifest { base: Some("v1".into()), ..Manifest::default() };
        let (before, after) = (state(&[("main", "1"), ("x", "1")]), state(&[("main", "2"), ("x", "1")]));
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
        assert_eq!(due(None, vec![1; 25]), Some(Compaction::Small));
        assert_eq!(due(Some("v1"), vec![1; 25]), Some(Compaction::Whole));
        assert_eq!(due(None, vec![40 << 20; 4]), Some(Compaction::Whole));
    }
}
