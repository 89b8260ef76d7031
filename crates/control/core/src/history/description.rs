//! Says in a few words how a release differs from the one before. Names variables, but never their values. Pure.

use std::collections::BTreeSet;

use flynn_types::controller::{Release, release_meta};
use flynn_types::resource::SHM_SIZE;

const MAX_NAMES: usize = 4;

pub(super) fn of(before: &Release, after: &Release) -> String {
    let commit = after.meta.get(release_meta::COMMIT);
    let is_new_commit = commit != before.meta.get(release_meta::COMMIT);
    if after.artifact_ids != before.artifact_ids || is_new_commit {
        return match (commit, after.meta.get(release_meta::SOURCE)) {
            (Some(commit), _) => format!("Deploy {commit:.7}"),
            (None, Some(source)) => format!("Deploy the {source:.100}"),
            (None, None) => "Deploy an image".to_owned(),
        };
    }

    // The shared memory of a process type is stored as a variable, but people set it as a limit.
    let (mut old, mut new) = (variables(before), variables(after));
    for variables in [&mut old, &mut new] {
        variables.retain(|(name, kind, _)| *name != SHM_SIZE || kind.is_empty());
    }
    let set: BTreeSet<_> = new.difference(&old).map(|(name, ..)| *name).collect();
    let unset: BTreeSet<_> = old.difference(&new).map(|(name, ..)| *name).filter(|name| !set.contains(name)).collect();
    match (set.is_empty(), unset.is_empty()) {
        (false, true) => return format!("Set {}", list(&set)),
        (true, false) => return format!("Unset {}", list(&unset)),
        (false, false) => return format!("Set {}; unset {}", list(&set), list(&unset)),
        (true, true) => {}
    }

    let kinds = before.processes.keys().chain(after.processes.keys()).map(String::as_str);
    let changed: BTreeSet<_> = kinds.filter(|kind| before.processes.get(*kind) != after.processes.get(*kind)).collect();
    let has_new_limits =
        |kind: &&str| {
            before.processes.get(*kind).zip(after.processes.get(*kind)).is_some_and(|(old, new)| {
                old.resources != new.resources || old.env.get(SHM_SIZE) != new.env.get(SHM_SIZE)
            })
        };
    if changed.is_empty() {
        "Redeploy".to_owned()
    } else if changed.iter().all(has_new_limits) {
        format!("Set the limits of {}", list(&changed))
    } else {
        format!("Change {}", list(&changed))
    }
}

/// Returns the name, the process type and the value of each variable.
pub(crate) fn variables(release: &Release) -> BTreeSet<(&str, &str, &str)> {
    let scopes =
        release.processes.iter().map(|(kind, process)| (kind.as_str(), &process.env)).chain([("", &release.env)]);
    scopes.flat_map(|(kind, env)| env.iter().map(move |(name, value)| (name.as_str(), kind, value.as_str()))).collect()
}

fn list(names: &BTreeSet<&str>) -> String {
    let shown = names.iter().take(MAX_NAMES).copied().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(MAX_NAMES) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_person_who_sets_the_shared_memory_sees_a_change_of_limits() {
        let mut before = Release::default();
        before.processes.entry("web".to_owned()).or_default();

        let mut after = before.clone();
        after.processes.get_mut("web").unwrap().env.insert(SHM_SIZE.to_owned(), "1GB".to_owned());
        assert_eq!(of(&before, &after), "Set the limits of web");

        after.env.insert(SHM_SIZE.to_owned(), "2GB".to_owned());
        assert_eq!(of(&before, &after), "Set FLYNN_SHM_SIZE");
    }
}
