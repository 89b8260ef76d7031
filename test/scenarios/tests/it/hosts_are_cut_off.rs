//! The network between hosts breaks while clients write.

use std::time::{Duration, Instant};

use flynn_harness::{ClusterOptions, repeats, wait_until};
use flynn_scenarios::{
    EventRecorder, Node, SETTLE_TIMEOUT, check_holds_for, cluster, elections, raft_leader, seeded_rng,
    wait_until_elections_end, wait_until_formed, with_register_writers,
};
use rand::seq::{IteratorRandom as _, SliceRandom as _};

/// An instance expires within this time without heartbeats, even right after a leader change.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(23);
/// How long the majority may take to acknowledge the next write.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// Each host in turn is partitioned in both directions. No acknowledged write is lost, no index is replaced twice, the
/// other two hosts continue within seconds, and the isolated one does not consider itself the leader.
#[test]
#[expect(clippy::print_stderr, reason = "the outages are a result")]
fn the_majority_continues_without_a_host_and_nothing_is_lost() {
    let cluster = cluster(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    let history = with_register_writers(&cluster, |history| {
        for round in 0..repeats() {
            let isolated = round % 3;
            let rest = [(round + 1) % 3, (round + 2) % 3].map(|host| Node::of(cluster.host(host)));
            let own = format!("{}:1111", cluster.host(isolated).ip());
            let led = raft_leader(rest[0]);
            cluster.host(isolated).cut().unwrap();
            let cut = Instant::now();
            let outage = wait_until(PROGRESS_TIMEOUT, "the majority acknowledges a write", || {
                history.first_after(cut).ok_or("none")
            })
            .unwrap();
            let leads =
                |node: Node<'_>| raft_leader(node).map(|leader| leader.trim_start_matches("http://").to_owned());
            let agreed = wait_until(PROGRESS_TIMEOUT, "the majority agrees on a leader among itself", || {
                let views = rest.map(leads);
                match &views {
                    [Ok(one), Ok(other)] if one == other && *one != own => Ok(one.clone()),
                    _ => Err(format!("{views:?}")),
                }
            })
            .unwrap();
            wait_until(PROGRESS_TIMEOUT, "the lone host does not think that it leads", || {
                match leads(Node::of(cluster.host(isolated))) {
                    Ok(leader) if leader == own => Err(leader),
                    _ => Ok(()),
                }
            })
            .unwrap();
            cluster.heal().unwrap();
            wait_until_formed(&cluster, 3, Duration::from_secs(10)).unwrap();
            // The returning host must not depose a healthy leader.
            check_holds_for(Duration::from_millis(500), "the leader stays", || match leads(rest[0]) {
                Ok(leader) if leader == agreed => Ok(()),
                other => Err(format!("{other:?} after {agreed}")),
            })
            .unwrap();
            eprintln!("round {round}: {own} alone, leader {led:?} → {agreed}, first write after {outage:.1?}");
        }
    });
    eprintln!("{} writes, longest gap {:.1?}", history.acknowledged(), history.longest_gap());
    cluster.down().unwrap();
}

/// Packets are dropped in one direction, for every ordered pair of hosts. Writes continue, the leader is stable, and a
/// host's instances stay registered while it reaches the leader through another host.
#[test]
#[expect(clippy::print_stderr, reason = "the outages are a result")]
fn writes_continue_during_a_one_way_partition() {
    let mut random = seeded_rng("one_way");
    let cluster = cluster(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    let mut pairs: Vec<_> = (0..3).flat_map(|from| [(from, (from + 1) % 3), (from, (from + 2) % 3)]).collect();
    pairs.shuffle(&mut random);
    let recorder = EventRecorder::of("flynn-host", cluster.hosts().map(Node::of));
    let history = with_register_writers(&cluster, |history| {
        for round in 0..repeats().max(pairs.len() + 1) {
            // The partitioned host may have started an election, which deposes the leader once the partition heals.
            // That must not count against the next partition.
            wait_until_elections_end(&cluster, SETTLE_TIMEOUT).unwrap();
            let leader =
                wait_until(PROGRESS_TIMEOUT, "a leader is known", || raft_leader(Node::of(cluster.host(0)))).unwrap();
            let elected = elections(&cluster);
            // Occasionally cut a link of the leader for longer than instances take to expire.
            let long = round % 20 == 6;
            let with_leader = |(from, to): &&(usize, usize)| {
                [from, to].iter().any(|host| leader.contains(&format!("{}:", cluster.host(**host).ip())))
            };
            let chosen = if long { pairs.iter().filter(with_leader).choose(&mut random) } else { None };
            let (from, to) = *chosen.unwrap_or(&pairs[round % pairs.len()]);
            cluster.cut_one_way(from, to).unwrap();
            let cut = Instant::now();
            let outage =
                wait_until(PROGRESS_TIMEOUT, "a write is acknowledged", || history.first_after(cut).ok_or("none"))
                    .unwrap();
            // More than an election timeout.
            let duration = if long { EXPIRY_TIMEOUT } else { Duration::from_secs(2) };
            check_holds_for(duration, "writes go on, nothing is down", || {
                let recent = history.first_after(Instant::now() - PROGRESS_TIMEOUT);
                let downs = recorder.downs();
                if recent.is_some() && downs.is_empty() { Ok(()) } else { Err(format!("{recent:?}, {downs:?}")) }
            })
            .map_err(|err| format!("round {round}, from {from} to {to}, leader was {leader}: {err}"))
            .unwrap();
            let elections = elections(&cluster).difference(&elected).count();
            eprintln!(
                "round {round}: {from} to {to}, leader was {leader}, {elections} elections, first write after {outage:.1?}"
            );
            assert!(elections <= 1, "round {round}: {elections} elections within {:.1?}", cut.elapsed());
            cluster.heal().unwrap();
            wait_until_formed(&cluster, 3, Duration::from_secs(10)).unwrap();
        }
    });
    eprintln!("{} writes, longest gap {:.1?}", history.acknowledged(), history.longest_gap());
    cluster.down().unwrap();
}

/// The consensus leader's daemon is killed: the next write is acknowledged soon.
#[test]
#[expect(clippy::print_stderr, reason = "the outages are a result")]
fn a_dead_leader_is_replaced_within_seconds() {
    let cluster = cluster(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    let mut outages = Vec::new();
    let history = with_register_writers(&cluster, |history| {
        for _ in 0..repeats() {
            let leader = raft_leader(Node::of(cluster.host(0))).unwrap();
            let leader = cluster.hosts().find(|host| leader.contains(&format!("{}:", host.ip()))).unwrap();
            leader.kill_daemon().unwrap();
            let killed = Instant::now();
            outages.push(
                wait_until(PROGRESS_TIMEOUT, "a write is acknowledged", || history.first_after(killed).ok_or("none"))
                    .unwrap(),
            );
            leader.start_daemon().unwrap();
            wait_until_formed(&cluster, 3, SETTLE_TIMEOUT).unwrap();
        }
    });
    outages.sort();
    eprintln!("outages {outages:.1?}; {} writes", history.acknowledged());
    cluster.down().unwrap();
}
