//! Checks a new release for process types that it removes or that have no jobs. Pure.
//!
//! As on Heroku, removing a type from the Procfile stops its jobs. A running web type is never removed that way,
//! because a missing Procfile or a failed buildpack detection looks the same.

use flynn_types::controller::{Processes, Release};

use crate::built::{BUILDER, CRON, RELEASE_PHASE, is_web};

/// By Heroku's convention, these types are for `flynn run`.
const ONE_OFF_TYPES: [&str; 2] = ["console", "rake"];

/// The new release lacks a web process type that has running jobs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the new code has no process type `{kind}`, and jobs of it run ({count}): the app is unchanged. Add a line \
     `{kind}: COMMAND` to the Procfile. To remove `{kind}` from the app, run `flynn scale {kind}=0` first and push again"
)]
pub struct WebTypeRemoved {
    kind: String,
    count: i64,
}

/// Returns a warning for each running process type that `next` removes. `counts` is the current formation.
///
/// # Errors
/// Fails if one of them is a web type.
pub fn check_removed(counts: &Processes, next: &Release) -> Result<Vec<String>, WebTypeRemoved> {
    let removed = counts.iter().filter(|(kind, count)| **count > 0 && !next.processes.contains_key(*kind));
    let (web_types, others): (Vec<_>, Vec<_>) = removed.partition(|(kind, _)| is_web(kind));
    if let Some((kind, count)) = web_types.first() {
        return Err(WebTypeRemoved { kind: (*kind).clone(), count: **count });
    }
    let warning = |(kind, count): (&String, &i64)| {
        format!(" !     The new code has no process type `{kind}`: what runs of it stops ({count})")
    };
    Ok(others.into_iter().map(warning).collect())
}

/// Returns a hint for each process type that should keep running and has no job. `counts` is the release's formation.
pub fn idle_hints(counts: &Processes, release: &Release, is_scheduled: impl Fn(&str) -> bool) -> Vec<String> {
    let mut kinds = Vec::new();
    for (kind, process) in &release.processes {
        let holds_only_limits = kind == BUILDER || (kind == CRON && process.args.is_empty());
        if !holds_only_limits && kind != RELEASE_PHASE && !ONE_OFF_TYPES.contains(&kind.as_str()) {
            kinds.push(kind);
        }
    }
    if kinds.is_empty() {
        let hint = " !     Nothing runs: the code has no process type. Add a Procfile with a line `web: COMMAND`";
        return vec![hint.to_owned()];
    }

    kinds.retain(|kind| counts.get(*kind).is_none_or(|count| *count == 0) && !is_scheduled(kind));
    kinds.iter().map(|kind| format!(" !     No `{kind}` job runs: `flynn scale {kind}=1` starts one")).collect()
}

#[cfg(test)]
mod tests {
    use flynn_types::controller::ProcessType;

    use super::*;

    fn counts(counts: &[(&str, i64)]) -> Processes {
        counts.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect()
    }

    fn release(kinds: &[&str]) -> Release {
        let processes = kinds.iter().map(|kind| ((*kind).to_owned(), ProcessType::default())).collect();
        Release { processes, ..Release::default() }
    }

    #[test]
    fn a_web_type_is_only_removed_after_it_was_scaled_to_zero() {
        let site = |kind: &str, count| Err(WebTypeRemoved { kind: kind.to_owned(), count });
        let stops = |kind: &str| Ok(vec![kind.to_owned()]);
        for (name, running, next, expected) in [
            ("all stay", &[("web", 1), ("worker", 2)][..], &["web", "worker"][..], Ok(vec![])),
            ("no type is left", &[("web", 3)], &[], site("web", 3)),
            ("another one is left", &[("web", 1), ("worker", 1)], &["worker"], site("web", 1)),
            ("another site", &[("admin-web", 1), ("web", 1)], &["web"], site("admin-web", 1)),
            ("it was stopped before", &[("web", 0)], &["worker"], Ok(vec![])),
            ("a worker goes", &[("web", 1), ("worker", 2)], &["web"], stops("worker")),
            ("a type is new", &[("web", 1)], &["clock", "web"], Ok(vec![])),
        ] {
            let checked = check_removed(&counts(running), &release(next));
            let kinds = |lines: Vec<String>| {
                lines.iter().filter_map(|line| line.split('`').nth(1).map(str::to_owned)).collect::<Vec<_>>()
            };
            assert_eq!(checked.map(kinds), expected, "{name}");
        }
    }

    #[test]
    fn a_push_names_each_idle_process_type() {
        for (running, kinds, expected) in [
            (&[("web", 1)][..], &["web", "worker"][..], &["worker"][..]),
            (&[("web", 0), ("worker", 1)], &["web", "worker"], &["web"]),
            (&[("worker", 1)], &["console", "cron", "tidy", "worker"], &[]),
            (&[], &["beat", "release", "slugbuilder", "worker"], &["beat", "worker"]),
            (&[], &["slugbuilder"], &["web: COMMAND"]),
        ] {
            let hints = idle_hints(&counts(running), &release(kinds), |kind| kind == "tidy");
            let named: Vec<_> = hints.iter().filter_map(|hint| hint.split('`').nth(1)).collect();
            assert_eq!(named, expected);
        }
    }
}
