//! A disk hangs instead of failing.

use std::time::{Duration, Instant};

use flynn_harness::{ClusterOptions, Effect, Host, SyscallFault, repeats, wait_until};
use flynn_scenarios::{
    Node, SETTLE_TIMEOUT, check_holds_for, cluster, raft_leader, wait_until_formed, with_register_writers,
};

/// How long every sync takes while the disk stalls.
const STALL_DURATION: Duration = Duration::from_secs(30);
/// Timeout until a leader whose disk stalls is replaced.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the majority may take to acknowledge the next write.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);

fn leads(leader: &str, host: Host<'_>) -> bool {
    leader.trim_start_matches("http://") == format!("{}:1111", host.ip())
}

/// The disk of the leader or a follower stalls. A stalled leader is replaced, the others continue, and no write is
/// lost.
#[test]
#[expect(clippy::print_stderr, reason = "the outages are a result")]
fn a_node_whose_disk_stalls_neither_leads_nor_blocks_others() {
    let cluster = cluster(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    let stall = SyscallFault {
        calls: ["fsync", "fdatasync", "syncfs"].map(str::to_owned).into(),
        file: None,
        effect: Effect::Delay(STALL_DURATION),
        nth: None,
    };
    let history = with_register_writers(&cluster, |history| {
        for round in 0..repeats().div_ceil(2) {
            let follower = round % 3 == 2;
            let leader = raft_leader(Node::of(cluster.host(0))).unwrap();
            let stalled = cluster.hosts().find(|host| leads(&leader, *host) != follower).unwrap();
            let others: Vec<_> = cluster.hosts().filter(|host| host.id() != stalled.id()).map(Node::of).collect();
            let tracer = stalled.inject_fault(&stall).unwrap();
            let started_at = Instant::now();
            let agreed = wait_until(ELECTION_TIMEOUT, "the others agree on a leader whose disk works", || {
                let views: Vec<_> = others.iter().map(|node| raft_leader(*node)).collect();
                match &views[..] {
                    [Ok(one), Ok(other)] if one == other && !leads(one, stalled) => Ok(one.clone()),
                    _ => Err(format!("{views:?}")),
                }
            })
            .unwrap();
            let replaced = started_at.elapsed();
            let since = Instant::now();
            let outage =
                wait_until(PROGRESS_TIMEOUT, "a write is acknowledged", || history.first_after(since).ok_or("none"));
            let outage = outage.unwrap();
            wait_until(ELECTION_TIMEOUT, "the stalled node does not think that it leads", || {
                match raft_leader(Node::of(stalled)) {
                    Ok(leader) if leads(&leader, stalled) => Err(leader),
                    _ => Ok(()),
                }
            })
            .unwrap();
            check_holds_for(Duration::from_secs(3), "the leader stays", || match raft_leader(others[0]) {
                Ok(leader) if leader == agreed => Ok(()),
                other => Err(format!("{other:?} after {agreed}")),
            })
            .unwrap();
            drop(tracer);
            let end = Instant::now();
            wait_until_formed(&cluster, 3, SETTLE_TIMEOUT).unwrap();
            eprintln!(
                "round {round}: {} ({}) stalls, leader {agreed} after {replaced:.1?}, next write after {outage:.1?}, \
                 whole again {:.1?} after the stall",
                stalled.id(),
                if follower { "follower" } else { "leader" },
                end.elapsed()
            );
        }
    });
    eprintln!("{} writes, longest gap {:.1?}", history.acknowledged(), history.longest_gap());
    cluster.down().unwrap();
}
