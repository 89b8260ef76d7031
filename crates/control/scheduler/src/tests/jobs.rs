//! The life of one job.

use std::time::Duration;

use flynn_types::host::JobStatus;
use flynn_types::id::{HostId, JobUuid};

use super::cluster::{Cluster, formation};
use crate::world::{FormationKey, Mount, Phase};
use crate::{Action, Event, World, plan};

/// A cluster with one job of `web` on `host1`.
fn with_one_job() -> (Cluster, HostId, JobUuid) {
    let mut cluster = Cluster::new(1);
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.settle();
    let (host, job) = cluster.only("shop", "r1", "web");
    (cluster, host, job)
}

/// Repeats the host's report of the job with another status.
fn send_report(cluster: &mut Cluster, host: &HostId, job: JobUuid, status: JobStatus) {
    let mut report = cluster.hosts[host].jobs[&job].report.clone();
    report.status = status;
    cluster.event(&Event::HostJob { host: host.clone(), report: Box::new(report) });
    cluster.settle();
}

#[test]
fn late_reports_never_move_a_job_backwards() {
    let (mut cluster, host, job) = with_one_job();
    send_report(&mut cluster, &host, job, JobStatus::Starting);
    assert!(matches!(cluster.world().job(job).unwrap().phase, Phase::Running { .. }));
    cluster.crash(&host, job);
    cluster.settle();
    let record = &cluster.controller.jobs[&job];
    assert_eq!(
        (record.host_id.as_str(), record.id.clone()),
        ("host1", format!("host1-{job}")),
        "where it was stays known"
    );
    for status in [JobStatus::Starting, JobStatus::Running, JobStatus::Crashed] {
        send_report(&mut cluster, &host, job, status);
        assert!(cluster.world().job(job).is_none(), "what ended stays ended");
        assert_eq!(cluster.count("shop", "r1", "web"), 1);
    }
    cluster.check();
}

#[test]
fn running_moves_any_job_but_a_stopping_one() {
    let (mut cluster, host, job) = with_one_job();
    cluster.host("host1").reachable = false; // the stop does not arrive
    cluster.scale("shop", "r1", &[("web", 0)]);
    cluster.settle();
    let report = Box::new(cluster.hosts[&host].jobs[&job].report.clone());
    cluster.event(&Event::HostJob { host, report });
    cluster.settle();
    assert!(matches!(cluster.world().job(job).unwrap().phase, Phase::Stopping { .. }));
}

#[test]
fn jobs_without_an_app_are_ignored() {
    let mut active = flynn_types::host::ActiveJob::default();
    active.job.id = format!("host1-{}", JobUuid(uuid::Uuid::from_u128(1)));
    assert!(crate::event::JobReport::new(&active).is_none(), "no app");
    active.job.metadata.insert("flynn-controller.app".into(), "shop".into());
    active.job.metadata.insert("flynn-controller.release".into(), "r1".into());
    active.job.metadata.insert("colour".into(), "red".into());
    let report = crate::event::JobReport::new(&active).unwrap();
    assert!(!report.scheduled);
    assert_eq!(report.adopted.meta.len(), 1, "without internal keys");
    for id in ["host1", "-x", "host1-", "host1-x"] {
        active.job.id = id.into();
        assert!(crate::event::JobReport::new(&active).is_none(), "{id}");
    }
}

#[test]
fn a_job_of_an_unknown_formation_waits_for_it_to_be_known() {
    let (mut cluster, host, job) = with_one_job();
    // A scheduler that starts while the controller is unreachable has only the host's reports.
    let formations = std::mem::take(&mut cluster.controller.formations);
    cluster.controller.down = true;
    cluster.start_scheduler(99);
    cluster.lead(1);
    cluster.run(Duration::from_secs(15));
    assert_eq!(cluster.count("shop", "r1", "web"), 1, "kept");
    cluster.controller.down = false;
    cluster.controller.formations = formations;
    cluster.run(Duration::from_secs(5));
    assert_eq!(cluster.only("shop", "r1", "web"), (host, job), "attached, and nothing else started");
    assert!(cluster.world().formation(&FormationKey::new("shop", "r1")).unwrap().spec.is_some());
    cluster.check();
}

#[test]
fn one_off_jobs_are_followed_and_never_replaced_or_counted() {
    let (mut cluster, host, job) = with_one_job();
    let mut one_off = cluster.hosts[&host].jobs[&job].clone();
    (one_off.report.uuid, one_off.report.scheduled) = (JobUuid(uuid::Uuid::from_u128(5)), false);
    one_off.report.kind = String::new();
    // As the controller makes it, without a record.
    one_off.report.volumes = vec![Mount { id: "its-own".into(), path: "/data".into(), delete_on_stop: true }];
    let report = Box::new(one_off.report.clone());
    cluster.host("host1").jobs.insert(one_off.report.uuid, one_off);
    cluster.event(&Event::HostJob { host: host.clone(), report });
    cluster.settle();
    assert_eq!(cluster.controller.reported.last().unwrap(), " up");
    let recorded = &cluster.controller.jobs[&JobUuid(uuid::Uuid::from_u128(5))];
    assert!(recorded.volume_ids.is_empty(), "a volume without a record is no reason to refuse the job's: {recorded:?}");
    cluster.crash(&host, JobUuid(uuid::Uuid::from_u128(5)));
    cluster.run(Duration::from_secs(40));
    assert_eq!(cluster.controller.reported.last().unwrap(), " down");
    assert_eq!(cluster.hosts[&host].jobs.len(), 2, "nothing was started for it");
    assert_eq!(cluster.only("shop", "r1", "web"), (host, job));
}

#[test]
fn a_job_too_many_is_stopped_and_it_is_the_one_that_was_added() {
    let (mut cluster, host, job) = with_one_job();
    let mut extra = cluster.hosts[&host].jobs[&job].clone();
    extra.report.uuid = JobUuid(uuid::Uuid::from_u128(5));
    extra.report.created = cluster.now;
    let report = Box::new(extra.report.clone());
    cluster.host("host1").jobs.insert(extra.report.uuid, extra);
    cluster.event(&Event::HostJob { host: host.clone(), report });
    cluster.settle();
    assert_eq!(cluster.only("shop", "r1", "web"), (host, job));
}

#[test]
fn a_start_that_succeeds_late_elsewhere_is_undone() {
    let mut cluster = Cluster::new(2);
    cluster.host("host1").reachable = false;
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.run(Duration::from_secs(12));
    let (host, job) = cluster.only("shop", "r1", "web");
    assert_eq!(host.as_str(), "host2", "the first host did not answer");
    // It got the request after all.
    let mut late = cluster.hosts[&host].jobs[&job].clone();
    late.report.created = cluster.now;
    cluster.host("host1").jobs.insert(job, late);
    cluster.host("host1").reachable = true;
    cluster.run(Duration::from_secs(40));
    assert_eq!(cluster.only("shop", "r1", "web"), (host, job));
}

#[test]
fn job_states_are_saved_in_order() {
    let mut cluster = Cluster::new(1);
    cluster.latency = 200;
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.run(Duration::from_secs(5));
    let (host, job) = cluster.only("shop", "r1", "web");
    cluster.crash(&host, job);
    cluster.run(Duration::from_secs(5));
    let records = &cluster.controller.jobs;
    assert_eq!(records[&job].state.unwrap().as_str(), "down");
    assert_eq!((records[&job].exit_status, records.len()), (Some(1), 2));
}

#[test]
fn the_next_listing_recovers_missed_events() {
    let (mut cluster, host, job) = with_one_job();
    cluster.host("host1").broken_streams.insert(0);
    cluster.crash(&host, job);
    cluster.settle();
    assert_eq!(cluster.count("shop", "r1", "web"), 0, "the event is lost");
    cluster.run(Duration::from_secs(31));
    let (_, next) = cluster.only("shop", "r1", "web");
    assert_eq!(cluster.controller.jobs[&job].exit_status, Some(1), "the host was asked for the job itself");
    assert_ne!(next, job);
    // A job that its host does not know counts as stopped too.
    cluster.host("host1").jobs.clear();
    cluster.run(Duration::from_secs(31));
    let (_, last) = cluster.only("shop", "r1", "web");
    assert_ne!(last, next);
    assert_eq!(cluster.controller.jobs[&next].host_error.as_deref(), Some("host host1 no longer knows the job"));
    cluster.check();
}

/// Adds a copy of `job`'s record for a job that no host runs.
fn add_orphan(cluster: &mut Cluster, job: JobUuid) -> JobUuid {
    let mut orphan = cluster.controller.jobs[&job].clone();
    let uuid = JobUuid(uuid::Uuid::from_u128(5));
    orphan.uuid = uuid.to_string();
    cluster.controller.jobs.insert(uuid, orphan);
    uuid
}

#[test]
fn orphan_records_are_marked_down_and_wrong_ones_corrected() {
    let (mut cluster, _, job) = with_one_job();
    let orphan = add_orphan(&mut cluster, job);
    cluster.controller.jobs.get_mut(&job).unwrap().state = Some(flynn_types::controller::JobState::Pending);
    cluster.run(Duration::from_secs(31));
    let state = |uuid| cluster.controller.jobs[&uuid].state.unwrap().as_str();
    assert_eq!((state(orphan), state(job)), ("down", "up"));
}

#[test]
fn a_scheduler_that_takes_over_compares_at_once() {
    let (mut cluster, _, job) = with_one_job();
    let orphan = add_orphan(&mut cluster, job);
    cluster.start_scheduler(7);
    cluster.lead(1);
    cluster.run(Duration::from_secs(5));
    assert_eq!(cluster.controller.jobs[&orphan].state.unwrap().as_str(), "down");
}

#[test]
fn a_restarted_scheduler_writes_only_the_jobs_that_the_controller_lacks() {
    let (mut cluster, _, job) = with_one_job();
    cluster.scale("shop", "r1", &[("web", 5)]);
    cluster.run(Duration::from_secs(40));
    cluster.schedulers[0].alive = false;
    cluster.controller.jobs.remove(&job);
    cluster.committed.clear();

    cluster.start_unregistered_scheduler(7);
    cluster.settle();
    cluster.lead(1);
    cluster.run(Duration::from_secs(1));
    assert!(cluster.controller.jobs.contains_key(&job));
    assert_eq!(cluster.committed.iter().filter(|action| matches!(action, Action::Save { .. })).count(), 1);
}

#[test]
fn a_job_that_the_controller_lost_is_written_again_and_a_stop_is_asked_for_again() {
    let (mut cluster, _, job) = with_one_job();
    cluster.controller.jobs.clear();
    cluster.run(Duration::from_secs(31));
    assert!(cluster.controller.jobs.contains_key(&job));
    cluster.host("host1").reachable = false;
    cluster.scale("shop", "r1", &[("web", 0)]);
    cluster.run(Duration::from_secs(12));
    cluster.host("host1").reachable = true;
    cluster.run(Duration::from_secs(35));
    assert_eq!(cluster.count("shop", "r1", "web"), 0);
}

#[test]
fn quick_exits_are_restarted_at_once_five_times_then_later() {
    let (mut cluster, _, _) = with_one_job();
    for restarts in 1..=5 {
        let (host, job) = cluster.only("shop", "r1", "web");
        cluster.end_job(&host, job, 0); // exit 0 included
        cluster.settle();
        let (_, next) = cluster.only("shop", "r1", "web");
        assert_eq!(cluster.world().job(next).unwrap().restarts, restarts);
    }
    for (pause, times) in [(10, 10), (30, 3)] {
        for _ in 0..times {
            let (host, job) = cluster.only("shop", "r1", "web");
            cluster.crash(&host, job);
            cluster.run(Duration::from_millis(pause * 1000 - 300));
            assert_eq!(cluster.count("shop", "r1", "web"), 0);
            let expected = format!("it keeps exiting, so the next start is {pause} s later; last time: exit status 1");
            assert_eq!(cluster.reasons(), [expected]);
            cluster.run(Duration::from_millis(600));
            assert_eq!(cluster.count("shop", "r1", "web"), 1);
        }
    }
    cluster.check();
}

#[test]
fn a_job_that_ran_for_five_minutes_counts_as_a_first_one() {
    let (mut cluster, _, _) = with_one_job();
    for _ in 0..4 {
        let (host, job) = cluster.only("shop", "r1", "web");
        cluster.crash(&host, job);
        cluster.settle();
    }
    cluster.run(Duration::from_secs(301));
    let (host, job) = cluster.only("shop", "r1", "web");
    cluster.crash(&host, job);
    cluster.settle();
    let (_, next) = cluster.only("shop", "r1", "web");
    assert_eq!(cluster.world().job(next).unwrap().restarts, 1);
}

#[test]
fn pending_and_starting_jobs_are_stopped_before_running_ones() {
    let mut cluster = Cluster::new(1);
    cluster.put(formation("shop", "r1", &[("web", 2)]));
    cluster.settle();
    cluster.host("host1").slow = true;
    cluster.scale("shop", "r1", &[("web", 3)]);
    cluster.settle();
    cluster.host("host1").refuses = Some("no".into());
    cluster.scale("shop", "r1", &[("web", 5)]);
    cluster.settle();
    let states = |cluster: &Cluster| {
        let mut states: Vec<_> = cluster.world().jobs().map(|job| job.state().as_str()).collect();
        states.sort_unstable();
        states.join(" ")
    };
    assert_eq!(states(&cluster), "pending pending starting up up");
    let first = cluster.world().jobs().min_by_key(|job| job.number).unwrap().uuid;
    for (count, left) in [(4, "pending starting up up"), (3, "starting up up"), (2, "up up"), (1, "up")] {
        cluster.scale("shop", "r1", &[("web", count)]);
        cluster.settle();
        assert_eq!(states(&cluster), left);
    }
    assert_eq!(cluster.only("shop", "r1", "web").1, first, "of equals the highest numbers go");
    cluster.scale("shop", "r1", &[("web", 0)]);
    cluster.settle();
    assert_eq!(states(&cluster), "");
}

#[test]
fn a_pending_job_without_a_host_is_cancelled_without_a_call() {
    let mut cluster = Cluster::new(0);
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.settle();
    assert_eq!(cluster.reasons(), ["the cluster has no host that runs jobs"]);
    cluster.scale("shop", "r1", &[("web", 0)]);
    cluster.settle();
    assert_eq!(cluster.controller.reported, ["web blocked", "web down", "scale complete"]);
}

#[test]
fn a_replacement_may_start_while_the_old_job_stops() {
    let (mut cluster, _, job) = with_one_job();
    cluster.add_host("host2", &[("disk", "ssd")]);
    cluster.host("host1").reachable = false;
    cluster.put(super::cluster::tagged(formation("shop", "r1", &[("web", 1)]), "web", &[("disk", "ssd")]));
    cluster.settle();
    assert!(matches!(cluster.world().job(job).unwrap().phase, Phase::Stopping { .. }));
    assert_eq!(cluster.spread("shop", "r1", "web"), [("host1".into(), 1), ("host2".into(), 1)]);
}

#[test]
fn a_restarted_scheduler_fetches_only_the_formations_that_its_list_lacks() {
    let (mut cluster, host, job) = with_one_job();
    let (mut world, now) = (World::new(2), cluster.now);
    let fetches = |world: &mut World| {
        let actions = plan(world, now);
        world.commit(&actions, now);
        actions.iter().filter(|action| matches!(action, Action::Fetch { .. })).count()
    };

    world.apply(Event::HostUp(cluster.host("host1").registration()), now);
    let report = Box::new(cluster.host("host1").jobs[&job].report.clone());
    world.apply(Event::HostJob { host, report }, now);
    assert_eq!(fetches(&mut world), 0, "the list is still arriving");

    world.apply(Event::FormationsCurrent, now);
    assert_eq!(fetches(&mut world), 1);
}
