//! Many seeds, and for each safeguard the proof that its absence is noticed.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Mutation;
use super::controller::Controller;
use super::invariants::{DATA, ENDS, NO_GARBAGE, ONE_WRITER, OUTCOME, ROOM};
use super::load::TENANT_LEASE_TICKS;
use super::world::{ORIGINAL, World};

const FAULT_TICKS: u64 = 500;
/// Covers the longest pause of a controller, and a whole operation with its undo.
const RECOVERY_TICKS: u64 = 600;

/// Environment variables: how many seeds, and the first of them (to repeat one that failed).
const SEEDS: &str = "FLYNN_MOVES_SEEDS";
const FIRST: &str = "FLYNN_MOVES_SEED";

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| text.parse().expect("a number"))
}

/// Runs one history. Returns how the operation has ended, or the violation.
fn run(seed: u64, mutation: Option<Mutation>) -> Result<String, String> {
    let shared = Arc::new(Mutex::new(World::new(seed, mutation)));
    let had_faults = shared.lock().has_faults;

    // A single controller continues its own attempt after a pause, however long that was.
    let count = if seed.is_multiple_of(3) { 1 } else { 2 };
    let mut controllers: Vec<_> = (0..count).map(|_| Controller::default()).collect();

    for tick in 0..FAULT_TICKS + RECOVERY_TICKS {
        controllers.iter_mut().for_each(|controller| controller.tick(&shared));

        let mut world = shared.lock();
        if tick == FAULT_TICKS {
            world.heal();
        }
        world.tick();
        world.check();
        if world.violation.is_some() || (world.has_ended() && controllers.iter().all(Controller::is_idle)) {
            break;
        }
    }

    let mut world = shared.lock();
    let has_ended = world.has_ended();
    world.require(has_ended, ENDS, "it is still running");

    world.now += TENANT_LEASE_TICKS;
    world.remove_due_tenants();
    world.check();
    world.check_end(had_faults);

    match &world.violation {
        Some(violation) => {
            let lines: Vec<_> = world.history.iter().map(|(tick, text)| format!("{tick:4} {text}")).collect();
            Err(format!("{violation}\nseed {seed}\n{}", lines.join("\n")))
        }
        None => Ok(describe_end(&world)),
    }
}

fn describe_end(world: &World) -> String {
    let kind = if world.is_restore { "restore" } else { "move" };
    let place = match world.records.resources.len() {
        1 => "without a switch",
        _ if world.records.main == ORIGINAL => "after switching back",
        _ => "on the copy",
    };
    format!("{kind} {} {place}", world.records.operation.operation.state)
}

#[expect(clippy::print_stderr, reason = "the totals are a result")]
#[test]
fn live_data_survives_every_move_and_restore_whatever_fails() {
    let first = number(FIRST, 1);
    let mut ends = BTreeMap::<String, u32>::new();
    for seed in first..first + number(SEEDS, 2000) {
        *ends.entry(run(seed, None).unwrap_or_else(|violation| panic!("{violation}"))).or_default() += 1;
    }
    eprintln!("{ends:#?}");

    // A world in which nothing happens would prove nothing.
    for end in [
        "move succeeded on the copy",
        "move failed without a switch",
        "restore succeeded on the copy",
        "restore failed after switching back",
        "restore cancelled after switching back",
        "restore cancelled without a switch",
    ] {
        assert!(ends.contains_key(end), "no {end}");
    }
}

#[test]
fn equal_seeds_give_equal_histories() {
    let histories = || Vec::from_iter((1..20).map(|seed| run(seed, Some(Mutation::NoWaitForJobs))));
    assert_eq!(histories(), histories());
}

#[expect(clippy::print_stderr, reason = "the violations are a result")]
#[test]
fn each_safeguard_that_is_switched_off_is_noticed() {
    let mut unnoticed = Vec::new();

    // Each search begins at a seed that is known to break the invariant.
    for (mutation, invariant, first) in [
        (Mutation::NoFence, OUTCOME, 43),
        (Mutation::NoFenceAtCancellation, OUTCOME, 332),
        (Mutation::NoTakeover, ENDS, 1),
        (Mutation::NoWaitForJobs, ONE_WRITER, 2),
        (Mutation::OneOffJobsKeepRunning, ONE_WRITER, 2),
        (Mutation::NoWaitForOneOffJobs, ONE_WRITER, 1),
        (Mutation::NoHoldOnJobs, ONE_WRITER, 2),
        (Mutation::NoTimeInFormations, DATA, 60),
        (Mutation::NoUptimeCheck, OUTCOME, 3),
        (Mutation::NoRoomCheck, ROOM, 16),
        (Mutation::NoRoomCheckDuringLoad, ROOM, 211),
        (Mutation::LimitsNotLifted, OUTCOME, 64),
        (Mutation::LimitsNotApplied, OUTCOME, 1),
        (Mutation::NoVerification, DATA, 5),
        (Mutation::UsedCopyDeleted, DATA, 2),
        (Mutation::UnusedCopyKept, NO_GARBAGE, 22),
        (Mutation::NoSecondLease, NO_GARBAGE, 103),
        (Mutation::NoLeaseCheck, DATA, 3249),
    ] {
        let violates = |seed: &u64| run(*seed, Some(mutation)).is_err_and(|violation| violation.starts_with(invariant));
        match (first..first + 10_000).find(violates) {
            Some(seed) => eprintln!("{mutation:?}: seed {seed}"),
            None => unnoticed.push(mutation),
        }
    }
    assert!(unnoticed.is_empty(), "{unnoticed:?}");
}
