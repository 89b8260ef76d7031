//! Decides whether a standby's WAL has diverged from its upstream's. Pure.

use crate::lsn::Lsn;
use crate::sql::History;

/// How a standby attaches to its upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AttachDecision {
    /// The histories are compatible: stream the rest.
    Follow,
    /// Replace the local data with a copy of the upstream's.
    Copy(&'static str),
    /// Do neither, because local data could be lost.
    Wait(String),
}

/// Compares a standby's history, if any, with that of its upstream, which has all WAL from `oldest` on.
///
/// Each generation has one writer, which records the position where the generation starts; all commits acknowledged
/// earlier lie before it. So a log that ends in a generation which the upstream also has is a prefix of the upstream's,
/// unless it extends past the start of the upstream's next generation. (Raft compares logs in the same way.)
pub(crate) fn decide_attach(local: Option<&History>, upstream: &History, oldest: Lsn) -> AttachDecision {
    let Some(local) = local else { return AttachDecision::Copy("there is no data") };
    let replace = |reason| {
        if upstream.position() > local.position() {
            return AttachDecision::Copy(reason);
        }
        let (local, upstream) = (local.position(), upstream.position());
        AttachDecision::Wait(format!(
            "{reason}, and it ends at {upstream}, which is not further than this peer's end {local}"
        ))
    };
    if local.system != upstream.system {
        return replace("the upstream's database is not a copy of this peer's");
    }
    let generation = local.position().generation;
    if generation > 0 && !upstream.generations.contains_key(&generation) {
        return replace("the upstream does not have this peer's generation");
    }
    let next = upstream.generations.range(generation + 1..).next();
    if next.is_some_and(|(_, start)| local.end > *start) {
        return replace("this peer's log extends past the start of the next generation");
    }
    if local.end < oldest {
        return replace("the upstream has removed the WAL that this peer needs next");
    }
    AttachDecision::Follow
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(generations: &[(u64, u64)], end: u64) -> History {
        let generations = generations.iter().map(|(number, start)| (*number, Lsn(*start))).collect();
        History { system: 1, generations, end: Lsn(end) }
    }

    #[test]
    fn a_standby_follows_what_continues_its_log_and_replaces_its_data_only_by_more() {
        let upstream = history(&[(1, 0), (2, 100), (4, 200)], 300);
        let other_cluster = |generation, end| History { system: 2, ..history(&[(generation, 0)], end) };
        for (name, local, decision) in [
            ("no data", None, "copy"),
            ("behind in the same generation", Some(history(&[(1, 0), (2, 100), (4, 200)], 250)), "follow"),
            ("ahead in the same generation: a chain", Some(history(&[(1, 0), (2, 100), (4, 200)], 350)), "follow"),
            ("ended before the next generation", Some(history(&[(1, 0), (2, 100)], 190)), "follow"),
            ("ended where the next generation began", Some(history(&[(1, 0), (2, 100)], 200)), "follow"),
            ("went on where the next one began", Some(history(&[(1, 0), (2, 100)], 201)), "copy"),
            ("an old primary, far ahead", Some(history(&[(1, 0)], 900)), "copy"),
            ("of a generation that was never theirs", Some(history(&[(1, 0), (3, 150)], 160)), "copy"),
            ("of a generation after theirs", Some(history(&[(1, 0), (5, 250)], 260)), "wait"),
            ("of the Go implementation", Some(history(&[], 60)), "follow"),
            ("of the Go implementation, with more", Some(history(&[], 61 + 40)), "copy"),
            ("too far behind", Some(history(&[(1, 0)], 40)), "copy"),
            ("of another cluster", Some(other_cluster(3, 900)), "copy"),
            ("of another cluster, further", Some(other_cluster(5, 10)), "wait"),
        ] {
            let upstream = match name {
                "of the Go implementation, with more" => history(&[(2, 100), (4, 200)], 300),
                "of the Go implementation" => history(&[(2, 100)], 300),
                _ => upstream.clone(),
            };
            let actual = match decide_attach(local.as_ref(), &upstream, Lsn(50)) {
                AttachDecision::Follow => "follow",
                AttachDecision::Copy(_) => "copy",
                AttachDecision::Wait(_) => "wait",
            };
            assert_eq!(actual, decision, "{name}");
        }
    }
}
