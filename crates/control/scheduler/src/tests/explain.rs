//! Explanations of stuck scale requests, and requests that complete although jobs crash.

use std::time::Duration;

use flynn_types::host::JobStatus;
use flynn_types::resource::{ResourceType, Resources};

use super::cluster::{Cluster, formation, tagged, with};
use crate::Event;
use crate::world::FormationKey;

/// All active jobs of a type of `shop` crash.
fn crash_all(cluster: &mut Cluster, release: &str, kind: &str) {
    let key = FormationKey::new("shop", release);
    let jobs = cluster.hosts.values().flat_map(|host| host.active(&key, kind).map(|job| (host.id.clone(), job)));
    for (host, job) in jobs.collect::<Vec<_>>() {
        cluster.crash(&host, job);
    }
    cluster.settle();
}

fn is_pending(cluster: &Cluster, release: &str) -> bool {
    cluster.controller.formations[&FormationKey::new("shop", release)].pending_scale_request.is_some()
}

/// A cluster whose jobs start but never run: they may crash while they are waited for.
fn with_slow_host() -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.host("host1").slow = true;
    cluster
}

#[test]
fn the_third_crash_is_reported_once_with_its_exit_status() {
    let mut cluster = with_slow_host();
    cluster.put(formation("shop", "r1", &[("web", 2)]));
    cluster.settle();
    for _ in 0..2 {
        crash_all(&mut cluster, "r1", "web");
        assert!(cluster.controller.explanations.is_empty(), "each job may crash twice");
    }
    for _ in 0..3 {
        crash_all(&mut cluster, "r1", "web");
        assert_eq!(cluster.controller.explanations, ["web job failed to start: exit status 1"]);
    }
    // The next request gets its own explanation, and completes once the jobs come up.
    cluster.scale("shop", "r1", &[("web", 1)]);
    cluster.scale("shop", "r1", &[("web", 2)]);
    cluster.run(Duration::from_secs(11));
    crash_all(&mut cluster, "r1", "web");
    assert_eq!(cluster.controller.explanations.len(), 2);
    cluster.host("host1").slow = false;
    crash_all(&mut cluster, "r1", "web");
    cluster.run(Duration::from_secs(11));
    assert!(!is_pending(&cluster, "r1"));
    cluster.check();
}

#[test]
fn an_explanation_is_retried_after_a_controller_outage() {
    let mut cluster = with_slow_host();
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.settle();
    cluster.controller.down = true;
    (0..3).for_each(|_| crash_all(&mut cluster, "r1", "web"));
    cluster.controller.down = false;
    cluster.run(Duration::from_secs(2));
    assert_eq!(cluster.controller.explanations.len(), 1);
    cluster.check();
}

#[test]
fn scaling_down_a_crashing_release_completes() {
    let mut cluster = Cluster::new(2);
    cluster.put(formation("shop", "r1", &[("web", 3), ("worker", 1)]));
    cluster.settle();
    for host in ["host1", "host2"] {
        cluster.host(host).slow = true;
    }
    for count in [2, 1, 0] {
        for _ in 0..4 {
            crash_all(&mut cluster, "r1", "web");
        }
        cluster.scale("shop", "r1", &[("web", count)]);
        cluster.settle();
        assert!(!is_pending(&cluster, "r1"), "web={count}");
    }
    cluster.check();
}

#[test]
fn a_job_without_a_place_is_explained_after_half_a_minute() {
    let greedy = with(formation("shop", "r2", &[("web", 1)]), "web", |process| {
        process.resources = Resources::parse("memory=100GB").unwrap();
        process.resources.0.get_mut(&ResourceType::Memory).unwrap().request = Some(100 << 30);
    });
    let picky = tagged(formation("shop", "r1", &[("web", 3)]), "web", &[("disk", "ssd")]);
    for (formation, text) in [
        (picky, "cannot start a web job: no host has tag disk=ssd"),
        (greedy, "cannot start a web job: it requests 100GB of memory, and the largest host, host1, has 64GB"),
    ] {
        let mut cluster = Cluster::new(1);
        cluster.run(Duration::from_secs(31));
        cluster.put(formation);
        cluster.run(Duration::from_secs(29));
        assert!(cluster.controller.explanations.is_empty(), "a host may come");
        cluster.run(Duration::from_secs(2));
        assert_eq!(cluster.controller.explanations, [text]);
        cluster.run(Duration::from_secs(100));
        assert_eq!(cluster.controller.explanations.len(), 1, "once is enough");
        cluster.check();
    }
}

#[test]
fn a_host_that_refuses_every_start_is_explained() {
    let mut cluster = Cluster::new(1);
    cluster.host("host1").refuses = Some("image layer is gone".into());
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.run(Duration::from_secs(45));
    let expected = "cannot start a web job: host1 could not start it, trying again: image layer is gone";
    assert_eq!(cluster.controller.explanations, [expected]);
    cluster.check();
}

#[test]
fn a_host_without_a_free_address_says_so_in_words_for_people() {
    let mut cluster = with_slow_host();
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.settle();
    for _ in 0..3 {
        let (id, job) = cluster.only("shop", "r1", "web");
        let report = &mut cluster.host("host1").jobs.get_mut(&job).unwrap().report;
        report.status = JobStatus::Failed;
        report.error = Some("no available ip addresses on network".into());
        let report = Box::new(report.clone());
        cluster.event(&Event::HostJob { host: id, report });
        cluster.settle();
    }
    assert_eq!(cluster.controller.explanations, ["web job failed to start: no free address on host1"]);
    cluster.check();
}
