use super::*;
use crate::deploy::next::{Change, Formation, Next, ObservedState, Then, next};
use crate::deploy::peers::Database;
use crate::deploy::step::{Awaited, Down, Effect, Event, Outcome, State, begin, step};

/// What a deployment does to formations when every request is fulfilled: `+` and `-` with type and number.
fn course(plan: &Plan) -> Vec<String> {
    let mut seen = ObservedState::default();
    (seen.old.exists, seen.old.counts) = (true, plan.counts.clone());
    let mut steps = Vec::new();
    loop {
        match next(plan, &seen) {
            Next::Done => return steps,
            Next::Scale { change, rising, then } => {
                let formation = if change.release == Release::Old { &mut seen.old } else { &mut seen.new };
                formation.exists = true;
                let mut parts = Vec::new();
                for (kind, count) in change.counts {
                    let before = formation.counts.insert(kind.clone(), count).unwrap_or_default();
                    if rising && count == before {
                        continue; // it has to run still
                    }
                    assert_eq!(rising, change.release == Release::New && count > before);
                    parts.push(format!("{:+}{kind}", count - before));
                }
                assert!(!parts.is_empty(), "a step that changes nothing: {steps:?}");
                let which = if change.release == Release::Old { "old" } else { "new" };
                steps.push(format!("{which} {}{}", parts.join(" "), if then == Then::Wait { "" } else { " at once" }));
                assert!(steps.len() < 100, "no end: {steps:?}");
            }
            other => panic!("nothing is pending, and there is no database: {other:?}"),
        }
    }
}

#[test]
fn one_by_one_up_down_up_down() {
    assert_eq!(course(&plan(ONE_BY_ONE, &[("p", 2)])), ["new +1p", "old -1p", "new +1p", "old -1p"]);
}

#[test]
fn in_batches_of_the_number_of_hosts_three_rounds() {
    let expected = ["new +2p", "old -2p", "new +2p", "old -2p", "new +2p", "old -2p"];
    assert_eq!(course(&plan(batches(2), &[("p", 6)])), expected);
}

#[test]
fn in_batches_of_four_two_rounds_and_a_short_last_one() {
    assert_eq!(course(&plan(batches(4), &[("p", 8)])), ["new +4p", "old -4p", "new +4p", "old -4p"]);
    assert_eq!(course(&plan(batches(4), &[("p", 5)])), ["new +4p", "old -4p", "new +1p", "old -1p"]);
    assert_eq!(course(&plan(batches(9), &[("p", 5)])), ["new +5p", "old -5p"]);
}

#[test]
fn one_down_one_up() {
    assert_eq!(course(&plan(DOWN_FIRST, &[("p", 2)])), ["old -1p", "new +1p", "old -1p", "new +1p"]);
}

#[test]
fn all_at_once_up_up_then_down_down_without_waiting() {
    assert_eq!(course(&plan(Rollout::AllAtOnce, &[("p", 2)])), ["new +2p", "old -2p at once"]);
    assert_eq!(course(&plan(Rollout::AllAtOnce, &[("a", 1), ("b", 2)])), ["new +1a +2b", "old -1a -2b at once"]);
}

#[test]
fn omni_types_with_volumes_are_left_to_the_scheduler_before_other_types_are_replaced() {
    for rollout in [ONE_BY_ONE, DOWN_FIRST, Rollout::AllAtOnce] {
        let plan = Plan { rolling: ["files".to_owned()].into(), ..plan(rollout, &[("api", 1), ("files", 2)]) };
        let course = course(&plan);
        assert_eq!(course[..2], ["new +2files at once", "old -2files at once"]);
        assert_eq!(course.len(), 4, "{course:?}");
    }
}

#[test]
fn types_go_in_the_order_of_their_names() {
    let expected = ["new +1a", "old -1a", "new +1b", "old -1b"];
    assert_eq!(course(&plan(ONE_BY_ONE, &[("b", 1), ("a", 1)])), expected);
}

#[test]
fn a_type_that_is_gone_is_only_stopped_and_a_new_one_is_not_started() {
    for rollout in [ONE_BY_ONE, DOWN_FIRST, batches(1)] {
        let mut plan = plan(rollout, &[("gone", 2), ("web", 1)]);
        plan.types = ["web".to_owned(), "new".to_owned()].into();
        let course = course(&plan);
        assert_eq!(course[..2], ["old -1gone", "old -1gone"]);
        assert_eq!(course.len(), 4, "{course:?}");
    }
    let mut plan = plan(Rollout::AllAtOnce, &[("gone", 2), ("web", 1)]);
    plan.types = ["web".to_owned(), "new".to_owned()].into();
    assert_eq!(course(&plan), ["new +1web", "old -2gone -1web at once"]);
    plan.types.clear();
    assert_eq!(course(&plan), ["old -2gone -1web at once"]);
}

#[test]
fn what_is_there_already_is_not_done_again() {
    let target = Formation { exists: true, counts: counts(&[("p", 2)]), pending: None };
    let stopped = Formation { exists: true, counts: counts(&[("p", 0)]), pending: None };
    for rollout in [ONE_BY_ONE, DOWN_FIRST, Rollout::AllAtOnce] {
        let mut plan = plan(rollout, &[("p", 2)]);
        let seen = ObservedState { old: stopped.clone(), new: target.clone(), ..ObservedState::default() };
        assert_eq!(next(&plan, &seen), Next::Done);
        // The new release alone does not tell that all is done.
        let seen = ObservedState { old: target.clone(), ..seen };
        assert_ne!(next(&plan, &seen), Next::Done);
        plan.same_release = true;
        assert_eq!(next(&plan, &seen), Next::Done);
    }
}

#[test]
fn the_new_formation_gets_the_tags_when_it_is_made() {
    let mut plan = plan(ONE_BY_ONE, &[("p", 1)]);
    plan.tags =
        [("p".to_owned(), [("disk".to_owned(), "ssd".to_owned())].into()), ("gone".to_owned(), Default::default())]
            .into();
    let mut seen = ObservedState::default();
    (seen.old.exists, seen.old.counts) = (true, counts(&[("p", 1)]));
    let tags = |seen: &ObservedState| match next(&plan, seen) {
        Next::Scale { change: Change { tags, .. }, .. } => tags,
        next => panic!("{next:?}"),
    };
    assert_eq!(tags(&seen).expect("tags").keys().collect::<Vec<_>>(), ["p"]);
    seen.new.exists = true;
    assert_eq!(tags(&seen), None);
}

#[test]
fn a_request_under_way_is_waited_for_and_not_repeated() {
    let mut seen = ObservedState::default();
    (seen.old.exists, seen.old.counts) = (true, counts(&[("p", 2)]));
    seen.new = Formation { exists: true, counts: counts(&[("p", 1)]), pending: Some("r".into()) };
    for rollout in [ONE_BY_ONE, DOWN_FIRST, Rollout::AllAtOnce] {
        let expected = Next::Await { release: Release::New, request: "r".into() };
        assert_eq!(next(&plan(rollout, &[("p", 2)]), &seen), expected);
    }
    // All at once never waits for old jobs to end, not even after a new start of the worker.
    seen.new = Formation { exists: true, counts: counts(&[("p", 2)]), pending: None };
    seen.old = Formation { exists: true, counts: counts(&[("p", 0)]), pending: Some("r".into()) };
    assert_eq!(next(&plan(Rollout::AllAtOnce, &[("p", 2)]), &seen), Next::Done);
    let expected = Next::Await { release: Release::Old, request: "r".into() };
    assert_eq!(next(&plan(ONE_BY_ONE, &[("p", 2)]), &seen), expected);
}

/// The machine in the middle of the first step up.
fn waiting(plan: &Plan) -> State {
    let (state, effect) = begin(plan, None);
    assert_eq!(effect, Some(Effect::Look));
    let mut seen = ObservedState::default();
    (seen.old.exists, seen.old.counts) = (true, plan.counts.clone());
    let (state, effect) = step(plan, state, Event::Seen(seen));
    assert!(matches!(effect, Some(Effect::Scale(_))));
    let (state, effect) = step(plan, state, Event::Requested("r".into()));
    assert_eq!((state.awaited().map(|(awaited, _)| awaited), effect), (Some(Awaited::Request("r")), None));
    state
}

fn down(release: Release, restarts: i32, error: Option<&str>) -> Event {
    Event::Down(Down {
        release,
        kind: "printer".into(),
        job: "host-1".into(),
        error: error.map(Into::into),
        exit_status: None,
        restarts,
    })
}

/// The reason of a failure that begins with this event.
fn reason(plan: &Plan, state: State, event: Event) -> String {
    match step(plan, state, event) {
        (State::Saving, Some(Effect::Save { reason, .. })) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_job_that_goes_down_for_the_sixth_time_fails_the_deployment() {
    let plan = plan(ONE_BY_ONE, &[("printer", 2)]);
    let mut state = waiting(&plan);
    for restarts in 0..5 {
        let (next, effect) = step(&plan, state, down(Release::New, restarts, None));
        assert_eq!(effect, None);
        (state, _) = step(&plan, next, down(Release::Old, 5, None)); // not the new release's fault
    }
    let text = r#"printer job failed to start: exec: "x": executable file not found in $PATH"#;
    let not_found = Some(r#"exec: "x": executable file not found in $PATH"#);
    assert_eq!(reason(&plan, state.clone(), down(Release::New, 5, not_found)), text);
    assert_eq!(reason(&plan, state, down(Release::New, 5, None)), "printer job failed to start: got down job event");
}

#[test]
fn what_the_scheduler_says_of_a_stuck_request_is_why_the_deployment_fails() {
    let stuck = |request: &str| Event::Stuck { request: request.into(), reason: "no host has tag disk=ssd".into() };
    let plan = plan(ONE_BY_ONE, &[("printer", 2)]);
    assert_eq!(reason(&plan, waiting(&plan), stuck("r")), "no host has tag disk=ssd");
    assert_eq!(step(&plan, waiting(&plan), stuck("another")), (waiting(&plan), None));
    // A database's peer waits for the volume of the one before, however long that takes to end.
    let database = Some(Database { kind: "printer".into(), service: "printer".into() });
    assert_eq!(step(&Plan { database, ..plan.clone() }, waiting(&plan), stuck("r")), (waiting(&plan), None));
}

/// An app's new jobs run: whatever its old ones do, they go.
#[test]
fn old_jobs_that_do_not_end_in_time_keep_no_release_from_replacing_them() {
    for rollout in [ONE_BY_ONE, DOWN_FIRST, batches(2)] {
        let plan = plan(rollout, &[("web", 3)]);
        let falling = State::Waiting { request: "r".into(), rising: false };
        assert_eq!(step(&plan, falling.clone(), Event::TimedOut(120)), (State::Looking, Some(Effect::Look)));
        let database = Some(Database { kind: "web".into(), service: "web".into() });
        reason(&Plan { database, ..plan }, falling, Event::TimedOut(120));
    }
}

#[test]
fn cancellations_and_timeouts_have_the_words_that_clients_know() {
    let plan = plan(ONE_BY_ONE, &[("printer", 2)]);
    let text = "timed out waiting for scale to complete (waited 120 seconds)";
    assert_eq!(reason(&plan, waiting(&plan), Event::TimedOut(120)), text);
    let replaced = Event::Ended { request: "r".into(), fulfilled: false };
    assert_eq!(reason(&plan, waiting(&plan), replaced), "scale request cancelled");
    assert_eq!(reason(&plan, waiting(&plan), Event::Cancelled), "deployment cancelled");
    let other = Event::Ended { request: "another".into(), fulfilled: true };
    assert_eq!(step(&plan, waiting(&plan), other), (waiting(&plan), None));
}

#[test]
fn a_failure_gives_the_old_release_its_jobs_back_and_removes_the_new_formation() {
    let plan = plan(ONE_BY_ONE, &[("printer", 2)]);
    let (state, effect) = begin(&plan, Some("why".into()));
    let back = Change { release: Release::Old, counts: counts(&[("printer", 2)]), tags: None };
    assert_eq!(effect, Some(Effect::Scale(back)));
    let requested = |state| step(&plan, state, Event::Requested("r".into())).0;
    let ends = [
        Event::Ended { request: "r".into(), fulfilled: true },
        Event::Ended { request: "r".into(), fulfilled: false },
        Event::TimedOut(10),
    ];
    for end in ends {
        let (state, effect) = step(&plan, requested(state.clone()), end);
        assert_eq!(effect, Some(Effect::Remove));
        let (state, effect) = step(&plan, state, Event::Removed);
        assert_eq!(effect, Some(Effect::Finish(Outcome::Failed("why".into()))));
        assert_eq!(step(&plan, state, Event::Finished), (State::Over, None));
    }
    // What cannot be given back does not keep the deployment from its end.
    let (_, effect) = step(&plan, state, Event::Refused("no".into()));
    assert_eq!(effect, Some(Effect::Remove));
}

#[test]
fn what_all_at_once_cannot_stop_leaves_the_new_jobs_up() {
    let plan = plan(Rollout::AllAtOnce, &[("p", 1)]);
    let mut seen = ObservedState::default();
    (seen.old.exists, seen.old.counts) = (true, plan.counts.clone());
    (seen.new.exists, seen.new.counts) = (true, plan.counts.clone());
    let (state, effect) = step(&plan, State::Looking, Event::Seen(seen));
    assert!(matches!(effect, Some(Effect::Scale(_))));
    let (_, effect) = step(&plan, state, Event::Refused("no".into()));
    assert_eq!(effect, Some(Effect::Finish(Outcome::Failed("no".into()))));
}
