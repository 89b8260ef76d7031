//! Hosts lose their disks, die for good, and are replaced: the consensus keeps three voters by itself.

use std::time::{Duration, Instant};

use flynn_harness::{ClusterOptions, Daemon, wait_until};
use flynn_scenarios::{
    Node, block_on, check_holds_for, check_numbered, cluster, counting_job, raft_leader, subnets, wait_until_formed,
    wait_until_networked,
};
use flynn_types::host::JobStatus;

/// How long the old voter may remain after its host has rejoined as a new node.
const SUPERSEDE_TIMEOUT: Duration = Duration::from_secs(4);
const REJOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Seconds without contact after which a voter is replaced; the default is a minute.
const REPLACE_VOTERS_AFTER: &str = "8";
/// Timeout until a voter that does not return is replaced.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// A host that comes back with an empty disk is a full member again, and works.
#[test]
#[expect(clippy::print_stderr, reason = "the times are a result")]
fn a_host_with_an_empty_disk_joins_again() {
    let cluster = cluster(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    let leases = subnets(Node::of(cluster.host(0))).unwrap();
    for wiped in 0..3 {
        let host = cluster.host(wiped);
        host.kill().unwrap();
        let state = host.dir().join("state");
        std::fs::remove_dir_all(&state).unwrap();
        std::fs::create_dir(&state).unwrap();
        let started_at = Instant::now();
        host.start().unwrap();
        wait_until_formed(&cluster, 3, REJOIN_TIMEOUT).unwrap();
        wait_until_networked(&cluster, REJOIN_TIMEOUT).unwrap();
        eprintln!("{} is a member again after {:.1?}", host.id(), started_at.elapsed());
        // The old node with the same address is removed 2 s after its last message.
        check_holds_for(SUPERSEDE_TIMEOUT, "the consensus is whole", || {
            wait_until_formed(&cluster, 3, Duration::ZERO).map_err(|err| format!("{err:#}"))
        })
        .unwrap();
        let node = Node::of(host);
        let (exited, output) = node.run_to_end(&counting_job(host, 10, "", 0)).unwrap();
        assert_eq!((exited.status, check_numbered(&output.stdout)), (JobStatus::Done, Ok(10)));
        wait_until(REJOIN_TIMEOUT, "its subnet is the one that it had", || {
            let now = subnets(node).map_err(|err| err.to_string())?;
            if now == leases { Ok(()) } else { Err(format!("{now:?} instead of {leases:?}")) }
        })
        .unwrap();
    }
    cluster.down().unwrap();
}

/// Three of four hosts vote. When a voter dies, the fourth host replaces it, and the dead one can rejoin later.
#[test]
#[expect(clippy::print_stderr, reason = "the times are a result")]
fn a_dead_voter_is_replaced_by_a_spare_host() {
    let daemon = Daemon {
        args: vec!["--replace-voters-after".to_owned(), REPLACE_VOTERS_AFTER.to_owned()],
        ..Daemon::default()
    };
    let cluster = cluster(ClusterOptions { hosts: 4, daemon, ..ClusterOptions::default() }).unwrap();
    let leader = raft_leader(Node::of(cluster.host(0))).unwrap();
    let voters = block_on(Node::of(cluster.host(0)).discoverd().raft_peers()).unwrap();
    assert_eq!(voters.len(), 3, "{voters:?}");
    let is = |address: &str, host: flynn_harness::Host<'_>| {
        address.trim_start_matches("http://") == format!("{}:1111", host.ip())
    };
    for follower in [true, false] {
        let leader = if follower {
            leader.clone()
        } else {
            raft_leader(Node::of(cluster.hosts().find(|host| host.is_up()).unwrap())).unwrap()
        };
        let voters =
            block_on(Node::of(cluster.hosts().find(|host| host.is_up()).unwrap()).discoverd().raft_peers()).unwrap();
        let victim = cluster
            .hosts()
            .find(|host| voters.iter().any(|voter| is(voter, *host)) && is(&leader, *host) != follower)
            .unwrap();
        victim.kill().unwrap();
        let started_at = Instant::now();
        wait_until_formed(&cluster, 3, REPLACEMENT_TIMEOUT).unwrap();
        eprintln!(
            "{} ({}) was replaced after {:.1?}",
            victim.id(),
            if follower { "follower" } else { "leader" },
            started_at.elapsed()
        );
        victim.start().unwrap();
        wait_until_formed(&cluster, 3, REJOIN_TIMEOUT).unwrap();
        wait_until_networked(&cluster, REJOIN_TIMEOUT).unwrap();
        let (exited, output) = Node::of(victim).run_to_end(&counting_job(victim, 10, "", 0)).unwrap();
        assert_eq!((exited.status, check_numbered(&output.stdout)), (JobStatus::Done, Ok(10)));
    }
    cluster.down().unwrap();
}
