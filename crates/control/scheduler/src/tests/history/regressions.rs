//! Histories that were found at random and failed once.

use super::Fault::*;
use super::*;

fn replay(faults: &[Fault], seed: u64) {
    Cluster::simulate(faults, seed).check();
}

#[test]
fn failed_checks_reset_when_a_host_returns_between_two_checks() {
    let faults = [Cut(2), Forget(0), Leader(601), Tag(2, true), Wait(3344), Back(2), Cut(2), Wait(15251)];
    replay(&faults, 9_647_208_564_586_704_677);
}

#[test]
fn a_host_that_opens_is_where_jobs_of_draining_ones_go_without_delay() {
    let faults = [
        PowerCut(0),
        PowerCut(0),
        ControllerDown(false),
        Wait(9549),
        Delete(0),
        PowerCut(3),
        Drain(2, true),
        Back(1),
        Scale(0, 0),
        Crash(3, 0),
        Forget(0),
        Crash(0, 0),
        Crash(1, 17),
        Crash(3, 0),
        Scale(0, 0),
        Tag(0, true),
        Back(0),
        Drain(1, true),
        Crash(0, 0),
        PowerCut(0),
    ];
    replay(&faults, 10_305_946_803_173_671_373);
}

#[test]
fn volumes_that_an_earlier_leader_made_hold_no_record_back() {
    let faults = [Scale(2, 6), Leader(232), Crash(2, 189), Leader(187), Wait(3)];
    replay(&faults, 16_550_596_782_534_944_926);
}

#[test]
fn a_job_that_ended_on_one_host_and_runs_on_another_is_ended_there() {
    let faults = [
        Wait(0),
        Scale(3, 5),
        Crash(1, 0),
        Delete(1),
        Leader(168),
        Scale(3, 0),
        Scale(2, 3),
        Refuse(3, true),
        Scale(0, 2),
        Cut(0),
        Delete(1),
        Back(0),
        Refuse(3, false),
        Wait(1202),
        BreakStream(0, 1),
        Forget(2),
        Crash(1, 0),
        Scale(3, 0),
        Scale(0, 0),
        Tag(0, true),
        Forget(1),
        Wait(2977),
        Wait(7449),
        Scale(0, 1),
        Tag(1, false),
        Crash(0, 12),
    ];
    replay(&faults, 14_096_326_154_301_553_711);
}
