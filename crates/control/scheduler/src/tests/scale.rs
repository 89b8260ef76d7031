//! Scaling to the desired number of jobs.

use flynn_types::id::JobUuid;

use super::cluster::{Cluster, critical, formation, omni};
use crate::world::FormationKey;

#[test]
fn one_host_gets_one_job_of_the_app_and_release() {
    let mut cluster = Cluster::new(1);
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.settle();
    let (host, job) = cluster.only("shop", "r1", "web");
    assert_eq!(host.as_str(), "host1");
    let job = cluster.world().job(job).unwrap();
    assert_eq!((job.app.as_str(), job.release.as_str(), &*job.kind, job.state().as_str()), ("shop", "r1", "web", "up"));
    cluster.check();
}

#[test]
fn counts_go_up_and_down_and_releases_are_apart() {
    let mut cluster = Cluster::new(2);
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.settle();
    for count in [4, 1, 0, 2] {
        cluster.scale("shop", "r1", &[("web", count)]);
        cluster.settle();
        assert_eq!(cluster.count("shop", "r1", "web"), usize::try_from(count).unwrap());
    }
    cluster.put(formation("shop", "r2", &[("web", 1)]));
    cluster.settle();
    assert_eq!((cluster.count("shop", "r1", "web"), cluster.count("shop", "r2", "web")), (2, 1));
    cluster.check();
}

#[test]
fn differences_of_several_types_are_met_at_once() {
    let mut cluster = Cluster::new(1);
    cluster.put(formation("shop", "r1", &[("printer", 2), ("crasher", 0)]));
    cluster.settle();
    for (printer, crasher) in [(2, 0), (3, 1), (1, 0), (4, 4), (0, 0)] {
        cluster.scale("shop", "r1", &[("printer", printer), ("crasher", crasher)]);
        cluster.settle();
        let found = (cluster.count("shop", "r1", "printer"), cluster.count("shop", "r1", "crasher"));
        assert_eq!(found, (usize::try_from(printer).unwrap(), usize::try_from(crasher).unwrap()));
    }
    cluster.check();
}

#[test]
fn an_omni_type_has_its_count_on_every_host_and_on_later_ones() {
    let mut cluster = Cluster::new(1);
    cluster.put(omni(formation("shop", "r1", &[("web", 2), ("agent", 1)]), "agent"));
    cluster.settle();
    assert_eq!(cluster.spread("shop", "r1", "agent"), [("host1".into(), 1)]);
    cluster.add_host("host2", &[]);
    cluster.settle();
    assert_eq!(cluster.spread("shop", "r1", "agent"), [("host1".into(), 1), ("host2".into(), 1)]);
    assert_eq!(cluster.count("shop", "r1", "web"), 2);
    cluster.scale("shop", "r1", &[("web", 4), ("agent", 2)]);
    cluster.settle();
    assert_eq!(cluster.spread("shop", "r1", "agent"), [("host1".into(), 2), ("host2".into(), 2)]);
    assert_eq!(cluster.count("shop", "r1", "web"), 4);
    cluster.check();
}

#[test]
fn omni_jobs_are_replaced_on_their_host_and_balanced_again() {
    let mut cluster = Cluster::new(2);
    cluster.put(omni(formation("shop", "r1", &[("agent", 1)]), "agent"));
    cluster.settle();
    let even = [("host1".into(), 1), ("host2".into(), 1)];
    let key = FormationKey::new("shop", "r1");
    let victim = cluster.host("host1").active(&key, "agent").next().unwrap();
    cluster.crash(&"host1".parse().unwrap(), victim);
    cluster.settle();
    assert_eq!(cluster.spread("shop", "r1", "agent"), even);
    // Another client starts an extra job on host1, and host2 loses its job.
    let mut extra = cluster.host("host1").jobs.values().find(|job| job.report.status.is_active()).unwrap().clone();
    extra.report.uuid = JobUuid(uuid::Uuid::from_u128(7));
    extra.report.created = cluster.now;
    let report = Box::new(extra.report.clone());
    cluster.host("host1").jobs.insert(extra.report.uuid, extra);
    cluster.event(&crate::Event::HostJob { host: "host1".parse().unwrap(), report });
    let victim = cluster.host("host2").active(&key, "agent").next().unwrap();
    cluster.crash(&"host2".parse().unwrap(), victim);
    cluster.settle();
    assert_eq!(cluster.spread("shop", "r1", "agent"), even);
    assert!(
        cluster.host("host1").active(&key, "agent").all(|job| job != JobUuid(uuid::Uuid::from_u128(7))),
        "the newest went"
    );
    cluster.check();
}

/// Each step of a deployment asks for the next one only when the scheduler says that it is done.
#[test]
fn jobs_of_every_host_are_replaced_one_per_host_at_a_time() {
    let mut cluster = Cluster::new(3);
    cluster.put(omni(formation("agents", "r1", &[("agent", 2)]), "agent"));
    cluster.settle();
    assert_eq!(cluster.count("agents", "r1", "agent"), 6);
    cluster.put(omni(formation("agents", "r2", &[("agent", 0)]), "agent"));
    for (release, count, expected) in [("r2", 1, (6, 3)), ("r1", 1, (3, 3)), ("r2", 2, (3, 6)), ("r1", 0, (0, 6))] {
        cluster.scale("agents", release, &[("agent", count)]);
        cluster.settle();
        let runs = |release| cluster.count("agents", release, "agent");
        assert_eq!((runs("r1"), runs("r2")), expected);
        let formation = &cluster.controller.formations[&FormationKey::new("agents", release)];
        assert!(formation.pending_scale_request.is_none(), "{release}={count} is reported as complete");
    }
    cluster.check();
}

#[test]
fn a_critical_app_keeps_its_jobs_until_another_release_runs() {
    let mut cluster = Cluster::new(2);
    cluster.put(critical(formation("pg", "r1", &[("db", 3), ("web", 2)])));
    cluster.settle();
    cluster.scale("pg", "r1", &[("db", 0), ("web", 1)]);
    cluster.settle();
    assert_eq!(cluster.count("pg", "r1", "db"), 3, "refused");
    assert_eq!(cluster.count("pg", "r1", "web"), 1, "2 to 1 does not take the type to zero");
    assert!(cluster.controller.formations[&FormationKey::new("pg", "r1")].pending_scale_request.is_some());
    // One that crashes meanwhile is replaced.
    let key = FormationKey::new("pg", "r1");
    let (host, job) =
        cluster.hosts.values().find_map(|host| Some((host.id.clone(), host.active(&key, "db").next()?))).unwrap();
    cluster.crash(&host, job);
    cluster.settle();
    assert_eq!(cluster.count("pg", "r1", "db"), 3);
    cluster.put(critical(formation("pg", "r2", &[("db", 1)])));
    cluster.settle();
    assert_eq!((cluster.count("pg", "r1", "db"), cluster.count("pg", "r2", "db")), (0, 1));
    assert!(cluster.controller.formations[&key].pending_scale_request.is_none());
    cluster.check();
}

#[test]
fn databases_are_replaced_alone() {
    let mut cluster = Cluster::new(1);
    let mut db = critical(formation("pg", "r1", &[("postgres", 1)]));
    db.release.as_mut().unwrap().env.insert("SIRENIA_PROCESS".into(), "postgres".into());
    cluster.put(db);
    cluster.settle();
    cluster.scale("pg", "r1", &[("postgres", 0)]);
    cluster.settle();
    assert_eq!(cluster.count("pg", "r1", "postgres"), 0);
}

#[test]
fn a_formation_that_is_gone_is_stopped_when_the_controller_says_so() {
    let mut cluster = Cluster::new(1);
    cluster.put(formation("shop", "r1", &[("web", 2)]));
    cluster.put(critical(formation("pg", "r1", &[("db", 1)])));
    cluster.settle();
    let deleted = cluster.controller.formations.remove(&FormationKey::new("shop", "r1"));
    let critical = cluster.controller.formations.remove(&FormationKey::new("pg", "r1"));
    assert!(deleted.is_some() && critical.is_some());
    cluster.controller.down = true;
    cluster.run(std::time::Duration::from_secs(70));
    assert_eq!(cluster.count("shop", "r1", "web"), 2, "the deletion is not confirmed");
    cluster.controller.down = false;
    cluster.run(std::time::Duration::from_secs(70));
    assert_eq!(cluster.count("shop", "r1", "web"), 0);
    assert_eq!(cluster.count("pg", "r1", "db"), 1, "the guard holds here as well");
}

#[test]
fn stale_formation_updates_are_ignored() {
    let mut cluster = Cluster::new(1);
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    let old = cluster.controller.formations.values().next().unwrap().clone();
    cluster.scale("shop", "r1", &[("web", 3)]);
    cluster.settle();
    cluster.event(&crate::Event::Formation(Box::new(old)));
    cluster.settle();
    assert_eq!(cluster.count("shop", "r1", "web"), 3);
}

#[test]
fn a_job_is_known_to_the_controller_in_every_state_once() {
    let mut cluster = Cluster::new(1);
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.settle();
    assert_eq!(cluster.controller.reported, ["web pending", "web starting", "web up", "scale complete"]);
    cluster.scale("shop", "r1", &[("web", 0)]);
    cluster.settle();
    assert_eq!(cluster.controller.reported[4..], ["web stopping", "web down", "scale complete"]);
}

#[test]
fn a_scale_is_complete_after_all_jobs_are_saved() {
    let mut cluster = Cluster::new(2);
    cluster.latency = 50;
    cluster.put(formation("shop", "r1", &[("web", 5)]));
    cluster.run(std::time::Duration::from_secs(3));
    let reported = &cluster.controller.reported;
    assert_eq!(reported.last().unwrap(), "scale complete");
    assert_eq!(reported.iter().filter(|line| *line == "web up").count(), 5);
    cluster.scale("shop", "r1", &[("web", 1)]);
    cluster.run(std::time::Duration::from_secs(3));
    let reported = &cluster.controller.reported;
    assert_eq!(reported.last().unwrap(), "scale complete");
    assert_eq!(reported.iter().filter(|line| *line == "web down").count(), 4, "stopping ones count as running");
    assert_eq!(reported.iter().filter(|line| *line == "scale complete").count(), 2);
}

#[test]
fn a_write_that_fails_is_repeated() {
    let mut cluster = Cluster::new(1);
    cluster.controller.down = true;
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.run(std::time::Duration::from_secs(20));
    assert_eq!(cluster.count("shop", "r1", "web"), 1, "a job starts without the controller");
    assert!(cluster.controller.reported.is_empty());
    cluster.controller.down = false;
    cluster.run(std::time::Duration::from_secs(20));
    assert_eq!(cluster.controller.reported, ["web up", "scale complete"]);
}
