//! What a push means for the app's jobs, in words for who pushes. Pure.
//!
//! As at Heroku, removing a type from the Procfile stops its jobs. A site is never removed that way: a Procfile that was not
//! found, or a buildpack that no longer recognises the code, looks the same.

use flynn_types::controller::{Processes, Release};

use crate::deploy::release::{BUILDER, RELEASE_PHASE, WEB, is_web};

/// Jobs that answer requests would stop, and none of the next release would take their place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the new code has no process type `{kind}`, and jobs of it run ({count}): the app goes on as it was. Add a line \
     `{kind}: COMMAND` to the Procfile. To remove `{kind}` from the app, run `flynn scale {kind}=0` first and push again"
)]
pub struct SiteRemoved {
    kind: String,
    count: i64,
}

/// Returns what people must know about jobs that the deployment of `next` stops for good. `counts` is what runs.
///
/// # Errors
/// When the app's site is among them.
pub(crate) fn check_removed(counts: &Processes, next: &Release) -> Result<Vec<String>, SiteRemoved> {
    let removed = counts.iter().filter(|(kind, count)| **count > 0 && !next.processes.contains_key(*kind));
    let (sites, others): (Vec<_>, Vec<_>) = removed.partition(|(kind, _)| is_web(kind));
    if let Some((kind, count)) = sites.first() {
        return Err(SiteRemoved { kind: (*kind).clone(), count: **count });
    }
    let warning = |(kind, count): (&String, &i64)| {
        format!(" !     The new code has no process type `{kind}`: what runs of it stops ({count})")
    };
    Ok(others.into_iter().map(warning).collect())
}

/// Returns what is missing until the app does something, where that is not for the platform to start. `counts` is what runs of
/// the release.
pub(crate) fn idle(counts: &Processes, release: &Release) -> Option<String> {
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
    fn a_site_is_only_removed_after_it_was_scaled_to_zero() {
        let site = |kind: &str, count| Err(SiteRemoved { kind: kind.to_owned(), count });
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
    fn who_deploys_is_told_what_does_not_run() {
        for (running, kinds, expected) in [
            (&[("web", 1)][..], &["web", "worker"][..], None),
            (&[("web", 0), ("worker", 1)], &["web", "worker"], Some("flynn scale web=1")),
            (&[("worker", 1)], &["worker"], None),
            (&[], &["release", "slugbuilder", "worker"], Some("flynn scale worker=1")),
            (&[], &["slugbuilder"], Some("Add a Procfile")),
        ] {
            let told = idle(&counts(running), &release(kinds));
            assert_eq!(told.is_some(), expected.is_some(), "{told:?}");
            assert!(told.is_none_or(|told| told.contains(expected.unwrap_or_default())), "{expected:?}");
        }
    }
}
