//! Omni jobs with volumes get another release.

use std::time::Duration;

use flynn_types::controller::ExpandedFormation;

use super::cluster::{Cluster, data, formation, omni};
use super::placement::volumes;
use crate::world::FormationKey;

const HOSTS: [&str; 3] = ["host1", "host2", "host3"];

fn files(release: &str) -> ExpandedFormation {
    omni(data(formation("files", release, &[("db", 1)]), "db"), "db")
}

/// Returns three hosts that run release `r1`, and its volumes.
fn running(seed: u64) -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::with(HOSTS.len(), 2, seed);
    cluster.put(files("r1"));
    cluster.settle();
    let before = volumes(&cluster, "files", "r1");
    assert_eq!(before.len(), HOSTS.len());
    (cluster, before)
}

fn counts(cluster: &Cluster) -> [usize; 2] {
    ["r1", "r2"].map(|release| cluster.count("files", release, "db"))
}

/// Does what a deployment does.
fn deploy(cluster: &mut Cluster, old: &str, new: &str) {
    cluster.put(files(new));
    cluster.run(Duration::from_secs(1));
    cluster.scale("files", old, &[("db", 0)]);
}

fn set_slow(cluster: &mut Cluster, slow: bool) {
    for host in HOSTS {
        cluster.host(host).slow = slow;
    }
}

#[test]
fn a_deployment_replaces_one_host_at_a_time_also_when_the_leader_changes() {
    for seed in 0..40 {
        let (mut cluster, before) = running(seed);
        cluster.latency = 20;
        deploy(&mut cluster, "r1", "r2");
        for millisecond in 0..1000 {
            if millisecond == seed * 5 {
                cluster.lead(1);
            }
            cluster.run(Duration::from_millis(1));
            let [old, new] = counts(&cluster);
            assert!((2..=3).contains(&(old + new)), "seed {seed}: {old} old and {new} new jobs");
        }
        cluster.run(Duration::from_secs(60));
        assert_eq!(volumes(&cluster, "files", "r2"), before, "seed {seed}");
        assert!(cluster.controller.formations.values().all(|it| it.pending_scale_request.is_none()), "seed {seed}");
        cluster.check();
    }
}

#[test]
fn a_release_that_does_not_come_up_costs_one_host_until_it_is_rolled_back() {
    let (mut cluster, before) = running(1);
    set_slow(&mut cluster, true);
    deploy(&mut cluster, "r1", "r2");
    cluster.run(Duration::from_secs(60));
    assert_eq!(counts(&cluster), [2, 1]);
    let untouched = cluster.active_ids("files", "r1", "db");

    set_slow(&mut cluster, false);
    deploy(&mut cluster, "r2", "r1");
    cluster.settle();
    assert_eq!(volumes(&cluster, "files", "r1"), before);
    assert!(cluster.active_ids("files", "r1", "db").is_superset(&untouched));
    cluster.check();
}

#[test]
fn two_releases_that_are_both_scaled_up_never_get_two_volumes_on_a_host() {
    let (mut cluster, _) = running(1);
    cluster.put(files("r2"));
    cluster.settle();
    assert_eq!(cluster.reasons()[0], "a job of another release still has its volume on host1");
    cluster.add_host("host4", &[]);
    let job = *cluster.host("host1").jobs.keys().next().unwrap();
    cluster.crash(&"host1".parse().unwrap(), job);
    cluster.settle();
    assert_eq!(counts(&cluster).iter().sum::<usize>(), 4);
    assert!(cluster.hosts.values().all(|host| host.volumes.len() == 1));
    cluster.check();
}

#[test]
fn a_scheduler_that_never_heard_of_the_old_release_hands_its_volumes_over_too() {
    let (mut cluster, before) = running(1);
    cluster.put(files("r2"));
    cluster.settle();
    cluster.controller.formations.remove(&FormationKey::new("files", "r1"));
    cluster.start_scheduler(7);
    cluster.settle();
    cluster.lead(2);
    cluster.run(Duration::from_secs(5));
    assert_eq!(volumes(&cluster, "files", "r2"), before);
    cluster.check();
}

#[test]
fn scaling_to_zero_without_another_release_stops_all_jobs() {
    let (mut cluster, _) = running(1);
    cluster.scale("files", "r1", &[("db", 0)]);
    cluster.settle();
    assert_eq!(counts(&cluster), [0, 0]);
    cluster.check();
}
