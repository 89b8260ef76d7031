//! Many seeds, and for each rule the proof that breaking it is found.

use super::Mutation;
use super::world::World;

/// Simulated milliseconds with faults, and the longest time in which a healed cluster must take writes.
const FAULT_PERIOD_MS: u64 = 40_000;
const RECOVERY_TIMEOUT_MS: u64 = 60_000;

/// Environment variables: how many seeds, and the first of them (to repeat one that failed).
const SEEDS: &str = "FLYNN_SIRENIA_SEEDS";
const FIRST: &str = "FLYNN_SIRENIA_SEED";

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| text.parse().expect("a number"))
}

/// Runs one history. Returns the numbers of commits and takeovers, or the violation.
fn run(seed: u64, mutation: Option<Mutation>) -> Result<(usize, u64), String> {
    let mut world = World::new(seed, mutation);
    world.run_until(FAULT_PERIOD_MS);
    world.heal();
    let started_at = world.now;
    let before = world.invariants.acknowledged();
    while world.invariants.violation.is_none() && world.invariants.acknowledged() < before + 20 {
        world.run_until(world.now + 1000);
        if world.now > started_at + RECOVERY_TIMEOUT_MS {
            world
                .invariants
                .violation
                .get_or_insert(format!("c: no writes {RECOVERY_TIMEOUT_MS} ms after all faults ended"));
        }
    }
    match &world.invariants.violation {
        None => Ok((world.invariants.acknowledged(), world.invariants.takeovers)),
        Some(what) => Err(format!("{what}\nseed {seed}\n{}\n{}", world.history(), world.describe())),
    }
}

#[expect(clippy::print_stderr, reason = "the totals are a result")]
#[test]
fn no_acknowledged_commit_is_lost_whatever_fails() {
    let first = number(FIRST, 1);
    let mut commits = 0;
    let mut takeovers = 0;
    for seed in first..first + number(SEEDS, 100) {
        let (more, declared) = run(seed, None).unwrap_or_else(|violated| panic!("{violated}"));
        (commits, takeovers) = (commits + more, takeovers + declared);
    }
    // A world in which nothing happens would prove nothing.
    assert!(commits > 0 && takeovers > 0, "{commits} commits, {takeovers} new generations");
    eprintln!("{commits} acknowledged commits, {takeovers} new generations");
}

#[test]
fn equal_seeds_give_equal_histories() {
    assert_eq!(run(7, None), run(7, None));
}

/// Breaking a rule must be noticed, as the loss of one of these invariants. The first seed is one that is known to do
/// it.
#[expect(clippy::print_stderr, reason = "the violation is a result")]
#[track_caller]
fn assert_detected(rule: Mutation, first: u64, invariants: &str) {
    let violates = |violation: &String| violation.starts_with(|invariant| invariants.contains(invariant));
    let violation = (first..first + 2000).find_map(|seed| run(seed, Some(rule)).err().filter(violates));
    let violation = violation.unwrap_or_else(|| panic!("{rule:?} breaks nothing"));
    eprintln!("{rule:?}: {}", violation.lines().take(2).collect::<Vec<_>>().join(", "));
}

#[test]
fn acknowledging_alone_loses_commits() {
    assert_detected(Mutation::AckAlone, 4, "a");
}

#[test]
fn acknowledging_alone_makes_two_writers() {
    assert_detected(Mutation::AckAlone, 34, "b");
}

#[test]
fn without_trying_again_a_cluster_stays_down() {
    assert_detected(Mutation::NoRetry, 226, "c");
}

#[test]
fn generations_that_do_not_grow_are_noticed() {
    assert_detected(Mutation::SameGeneration, 1, "d");
}

#[test]
fn without_compare_and_set_generations_go_back() {
    assert_detected(Mutation::LastWriterWins, 1, "d");
}

#[test]
fn a_log_that_is_too_short_must_not_be_called_long_enough() {
    assert_detected(Mutation::AnyPosition, 10, "abc");
}

#[test]
fn offsets_of_different_histories_must_not_be_compared() {
    assert_detected(Mutation::OffsetsOnly, 79, "abc");
}

#[test]
fn without_a_fence_commits_are_lost() {
    assert_detected(Mutation::NoFence, 277, "ab");
}
