//! The peers of a database get a host each, because their volumes keep them where they first start.

use std::time::Duration;

use super::cluster::{Cluster, formation};
use super::hosts::{power_cut, reconnect};
use super::placement::database;

fn peers_per_host(cluster: &Cluster) -> Vec<usize> {
    let mut counts: Vec<_> = cluster.spread("pg", "r1", "db").into_iter().map(|(_, count)| count).collect();
    counts.sort_unstable();
    counts
}

#[test]
fn a_database_is_replicated_soon_after_a_request_to_a_host_was_lost() {
    let mut cluster = Cluster::new(3);
    cluster.host("host3").reachable = false;
    cluster.put(formation("shop", "r1", &[("web", 3)]));
    cluster.run(Duration::from_secs(12));
    cluster.host("host3").reachable = true;

    cluster.put(database("r1", 3));
    cluster.settle();

    assert_eq!(peers_per_host(&cluster), [1, 1, 1]);
    cluster.check();
}

#[test]
fn a_database_is_replicated_while_a_hosts_daemon_restarts() {
    let mut cluster = Cluster::new(3);
    cluster.host("host3").refuses = Some("connection refused".into());
    cluster.put(database("r1", 3));
    cluster.run(Duration::from_secs(8));

    cluster.host("host3").refuses = None;
    cluster.run(Duration::from_secs(5));

    assert_eq!(peers_per_host(&cluster), [1, 1, 1]);
    cluster.check();
}

#[test]
fn a_database_is_replicated_during_a_short_outage_of_a_host() {
    let mut cluster = Cluster::new(3);
    power_cut(&mut cluster, "host3");
    cluster.put(database("r1", 3));
    cluster.run(Duration::from_secs(3));
    assert_eq!(cluster.reasons(), ["it waits for host3, which does not answer, to get a host of its own"]);

    reconnect(&mut cluster, "host3");
    cluster.run(Duration::from_secs(3));

    assert_eq!(peers_per_host(&cluster), [1, 1, 1]);
    cluster.check();
}

#[test]
fn a_database_is_replicated_right_after_the_third_host_has_joined() {
    for (answers_in_time, expected) in [(true, &[1, 1, 1][..]), (false, &[1, 2])] {
        let mut cluster = Cluster::new(2);
        cluster.add_host("host3", &[]);
        cluster.host("host3").reachable = false;
        cluster.put(database("r1", 3));
        cluster.run(Duration::from_secs(1));

        cluster.host("host3").reachable = answers_in_time;
        cluster.run(Duration::from_secs(60));

        assert_eq!(peers_per_host(&cluster), expected);
    }
}

#[test]
fn a_database_gets_all_its_peers_although_a_host_stays_unusable() {
    let faults: [fn(&mut Cluster); 3] = [
        |cluster| cluster.host("host3").refuses = Some("no space left".into()),
        |cluster| power_cut(cluster, "host3"),
        |cluster| {
            cluster.host("host3").draining = true;
            cluster.discovery("host3");
        },
    ];

    for fault in faults {
        let mut cluster = Cluster::new(3);
        fault(&mut cluster);

        cluster.put(database("r1", 3));
        cluster.run(Duration::from_secs(20));

        assert_eq!(peers_per_host(&cluster), [1, 2]);
        cluster.check();
    }
}
