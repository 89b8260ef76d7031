//! Checks a new release for process types that it removes or that have no jobs. Pure.
//!
//! As on Heroku, removing a type from the Procfile stops its jobs. A running web type is never removed that way,
//! because a missing Procfile or a failed buildpack detection looks the same.

use flynn_types::controller::{Processes, Release};

use crate::deploy::next_release::{BUILDER, RELEASE_PHASE, WEB, is_web};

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
pub(crate) fn check_removed(counts: &Processes, next: &Release) -> Result<Vec<String>, WebTypeRemoved> {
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

/// Returns a hint if the user must scale up or add a Procfile before the app works. `counts` is the release's
/// formation.
pub(crate) fn idle_hint(counts: &Processes, release: &Release) -> Option<String> {
    let runs = |kind: &str| counts.get(kind).is_some_and(|count| *count > 0);
    let kinds = release.processes.keys().map(String::as_str);
    let kinds: Vec<_> = kinds.filter(|kind| ![BUILDER, RELEASE_PHASE].contains(kind)).collect();
    if kinds.iter().any(|kind| runs(kind)) && (runs(WEB) || !kinds.contains(&WEB)) {
        return None;
    }
    let first = kinds.iter().find(|kind| **kind == WEB).or(kinds.first());
    Some(match first {
        Some(kind) => format!(" !     No `{kind}` job runs: `flynn scale {kind}=1` starts one"),
        None => {
            " !     Nothing runs: the code has no process type. Add a Procfile with a line `web: COMMAND`".to_owned()
        }
    })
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
    fn an_app_without_jobs_gets_a_hint() {
        for (running, kinds, expected) in [
            (&[("web", 1)][..], &["web", "worker"][..], None),
            (&[("web", 0), ("worker", 1)], &["web", "worker"], Some("flynn scale web=1")),
            (&[("worker", 1)], &["worker"], None),
            (&[], &["release", "slugbuilder", "worker"], Some("flynn scale worker=1")),
            (&[], &["slugbuilder"], Some("Add a Procfile")),
        ] {
            let hint = idle_hint(&counts(running), &release(kinds));
            assert_eq!(hint.is_some(), expected.is_some(), "{hint:?}");
            assert!(hint.is_none_or(|hint| hint.contains(expected.unwrap_or_default())), "{expected:?}");
        }
    }
}
