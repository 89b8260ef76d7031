//! Says in a few words how a release differs from the one before. Names variables, but never their values. Pure.

use std::collections::BTreeSet;

use flynn_types::controller::{Release, release_meta};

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

    let (old, new) = (variables(before), variables(after));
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
    let has_new_limits = |kind: &&str| {
        before
            .processes
            .get(*kind)
            .zip(after.processes.get(*kind))
            .is_some_and(|(old, new)| old.resources != new.resources)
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
