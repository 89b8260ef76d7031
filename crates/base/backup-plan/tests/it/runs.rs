//! Many seeds, and for each safeguard the proof that switching it off is noticed.

use crate::world::{Mutation, World};
use crate::{copies, logs};

/// Runs the history of a seed. Returns how often each kind of event has happened.
type History = fn(u64, Option<Mutation>) -> Result<Vec<(&'static str, usize)>, Violation>;

#[derive(Debug, PartialEq)]
pub(crate) struct Violation {
    text: String,
    history: String,
}

pub(crate) fn check(world: &World) -> Result<(), Violation> {
    let Some(text) = world.violation.clone() else { return Ok(()) };
    Err(Violation { text, history: world.history.join("\n") })
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| text.parse().expect("a number"))
}

#[expect(clippy::print_stderr, reason = "the totals are a result")]
fn assert_safe(run: History) {
    let first = number("FLYNN_BACKUP_SEED", 1);
    let count = number("FLYNN_BACKUP_SEEDS", 5 * number("FLYNN_TEST_REPEAT", 3));

    let mut totals = std::collections::BTreeMap::new();
    for seed in first..first + count {
        let counts = run(seed, None).unwrap_or_else(|it| panic!("{}\nseed {seed}: {}", it.history, it.text));
        for (name, count) in counts {
            *totals.entry(name).or_insert(0) += count;
        }
    }

    // A world in which nothing happens would prove nothing.
    eprintln!("{totals:?}");
    assert!(count < 10 || totals.values().all(|total| *total > 0), "{totals:?}");
}

#[test]
fn copies_stay_restorable_whatever_fails() {
    assert_safe(copies::run);
}

#[test]
fn offered_seconds_stay_restorable_whatever_fails() {
    assert_safe(logs::run);
}

#[test]
fn equal_seeds_give_equal_histories() {
    assert_eq!(copies::run(7, None), copies::run(7, None));
    assert_eq!(logs::run(7, None), logs::run(7, None));
}

/// Each row has the first seed that is known to show the violation, and words of that violation.
#[expect(clippy::print_stderr, reason = "the violations are a result")]
fn assert_noticed(run: History, rows: &[(Mutation, u64, &str)]) {
    let mut unnoticed = Vec::new();
    for &(mutation, first, words) in rows {
        let is_noticed = |seed: &u64| {
            run(*seed, Some(mutation)).is_err_and(|it| it.text.contains(words)) && run(*seed, None).is_ok()
        };
        match (first..first + 300).find(is_noticed) {
            Some(seed) => eprintln!("{mutation:?}: seed {seed}"),
            None => unnoticed.push(mutation),
        }
    }
    assert_eq!(unnoticed, []);
}

#[test]
fn switching_off_any_safeguard_of_copies_is_noticed() {
    assert_noticed(
        copies::run,
        &[
            (Mutation::NoProof, 7, "is called good"),
            (Mutation::NoUnprovenMark, 7, "the bucket offers the inexact"),
            (Mutation::MarkDeletedBeforeFile, 19, "the bucket offers the inexact"),
            (Mutation::PlaceRecordedAfterWrite, 1, "is garbage"),
            (Mutation::InterruptedCopiesStay, 2, "never ends"),
            (Mutation::NoWaitForLateFiles, 3, "is garbage"),
            (Mutation::FinalStatesChange, 17, "has no file"),
            (Mutation::BackupBeginsTwice, 9, "is written twice"),
            (Mutation::NoTimeouts, 4, "never ends"),
            (Mutation::ItemFailureEndsBackup, 4, "suffers from another item"),
            (Mutation::LastGoodCopyExpires, 12, "the last good copy"),
            (Mutation::LastGoodFileUnchecked, 35, "the last good copy"),
            (Mutation::ReturnedItemStaysGone, 6, "the last good copy"),
            (Mutation::NoAudit, 1, "is offered after an audit"),
            (Mutation::LostMarksStayLost, 1, "lacks its mark"),
        ],
    );
}

#[test]
fn switching_off_any_safeguard_of_logs_is_noticed() {
    assert_noticed(
        logs::run,
        &[
            (Mutation::AnyPrimaryContinues, 1, "other writes"),
            (Mutation::NoOverwriteCheck, 1, "other writes"),
            (Mutation::NoHold, 1, "needless gap"),
            (Mutation::MarkBeforeSync, 4, "needless gap"),
            (Mutation::AnyPieceFits, 2, "does not follow"),
            (Mutation::BaseSurvivesRecovery, 4, "other writes"),
            (Mutation::LostPiecesUnnoticed, 15, "is missing"),
            (Mutation::UnrecordedObjectsStay, 1, "is garbage"),
            (Mutation::NoDeletionDelay, 7, "is missing"),
            (Mutation::LogExpiresEarly, 1, "of the last week"),
            (Mutation::IndexSkipsBacklog, 1, "the index offers"),
        ],
    );
}
