//! The simulator sees a plan that breaks a rule: each of these is noticed within a few histories.

use flynn_types::id::JobUuid;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use super::super::cluster::Mutation;
use super::*;
use crate::world::{Phase, World};
use crate::{Action, VolumeClaim};

/// The simulator must detect each bug within this many histories.
const MAX_HISTORIES: usize = 40;

/// Returns the violations of the first history that exposes the bug.
#[track_caller]
fn first_violations(mutation: Mutation) -> String {
    let mut runner = TestRunner::new(config());
    for seed in 0..MAX_HISTORIES {
        let faults = faults().new_tree(&mut runner).expect("faults").current();
        let cluster = Cluster::simulate_with(Some(mutation), &faults, seed as u64);
        if !cluster.violations.is_empty() {
            return cluster.violations.join("\n");
        }
    }
    panic!("{MAX_HISTORIES} histories do not show it");
}

#[track_caller]
fn assert_detected(words: &str, mutation: Mutation) {
    let violations = first_violations(mutation);
    assert!(violations.contains(words), "{violations}");
}

#[test]
fn two_jobs_for_one_place() {
    assert_detected("and wants", |_, actions| {
        let twin = |id: JobUuid| JobUuid(uuid::Uuid::from_u128(!id.0.as_u128()));
        let created = actions.iter().find_map(|action| match action {
            Action::Create { job, .. } => Some(*job),
            _ => None,
        });
        let of_it: Vec<_> = actions
            .iter()
            .filter_map(|action| match action.clone() {
                Action::Create { job, formation, kind, number, restarts, not_before, waiting }
                    if Some(job) == created =>
                {
                    Some(Action::Create { job: twin(job), formation, kind, number, restarts, not_before, waiting })
                }
                Action::Start { job, host, volumes } if Some(job) == created && volumes.is_empty() => {
                    Some(Action::Start { job: twin(job), host, volumes })
                }
                _ => None,
            })
            .collect();
        if of_it.len() == 2 {
            actions.extend(of_it);
        }
    });
}

#[test]
fn a_stop_that_is_never_sent() {
    assert_detected("run,", |_, actions| actions.retain(|action| !matches!(action, Action::Terminate { .. })));
}

#[test]
fn a_job_that_its_host_lost_is_taken_for_running() {
    assert_detected("run,", |_, actions| actions.retain(|action| !matches!(action, Action::LookUp { .. })));
}

#[test]
fn a_job_that_is_never_saved() {
    assert_detected("the controller has", |_, actions| actions.retain(|action| !matches!(action, Action::Save { .. })));
}

#[test]
fn a_scale_that_is_never_complete() {
    assert_detected("scale request", |_, actions| {
        actions.retain(|action| !matches!(action, Action::CompleteScale { .. }))
    });
}

#[test]
fn a_host_without_the_tags_is_good_enough() {
    assert_detected("of ssd", |world, actions| {
        let stays = |action: &Action| match action {
            Action::Stop { job } => world.job_at(*job).is_some_and(|job| job.app.as_str() == "ssd"),
            _ => false,
        };
        actions.retain(|action| !stays(action));
    });
}

#[test]
fn a_volume_of_two_jobs() {
    /// A volume on the host that a running job has.
    fn in_use(world: &World, host: crate::world::HostIndex) -> Option<String> {
        let has = |job: &crate::world::Job| matches!(job.phase, Phase::Running { host: its, .. } if its == host);
        world.jobs().filter(|job| has(job)).find_map(|job| Some(job.volumes.first()?.id.clone()))
    }
    assert_detected("while in use", |world, actions| {
        for action in actions {
            let Action::Start { host, volumes, .. } = action else { continue };
            let (Some(id), Some(claim)) = (in_use(world, *host), volumes.first_mut()) else { continue };
            *claim = VolumeClaim { id, new: false, ..claim.clone() };
        }
    });
}
