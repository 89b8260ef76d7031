//! Jobs wait on connections without any timeout, while the host at the other end stalls, reboots or is cut off.

use std::time::Duration;

use flynn_harness::{Cluster, ClusterOptions, Host, wait_until};
use flynn_scenarios::{
    Node, SETTLE_TIMEOUT, block_on, check_holds_for, cluster, raft_leader, shell, wait_until_networked,
};

/// Longer than the hosts need to confirm that an unregistered host is lost.
const CONFIRMATION_PERIOD: Duration = Duration::from_secs(6);
/// Shorter than the time in which a registration can expire.
const STALL_DURATION: Duration = Duration::from_secs(3);

/// A job that runs until its connection ends.
struct End<'a> {
    node: Node<'a>,
    job: String,
}

impl End<'_> {
    fn is_open(&self) -> bool {
        self.node.job(&self.job).unwrap().status.is_active()
    }

    fn wait_until_closed(&self) {
        self.node.wait_until_exited(&self.job, SETTLE_TIMEOUT).unwrap();
    }
}

/// Returns the client's end and the server's end of a connection on which nothing more is sent.
fn connect<'a>(client: Host<'a>, server: Host<'a>) -> [End<'a>; 2] {
    let (client, server) = (Node::of(client), Node::of(server));
    let listener = server.run(&shell(server.host, "nc -l -p 7000 -e sh -c 'echo hello; cat'")).unwrap();

    let address = &listener.internal_ip;
    let script = format!("exec 9>&1; until nc {address} 7000 -e sh -c 'head -n 1 >&9; cat; true'; do sleep 0.1; done");
    let caller = client.run(&shell(client.host, &script)).unwrap();
    client.wait_for_line(&caller.job.id, "the greeting", |line| line == "hello").unwrap();

    [End { node: client, job: caller.job.id }, End { node: server, job: listener.job.id }]
}

fn check_open(ends: &[&End<'_>]) -> Result<(), String> {
    ends.iter().find(|end| !end.is_open()).map_or(Ok(()), |end| Err(format!("{} has ended", end.job)))
}

#[test]
fn a_connection_ends_on_both_sides_when_its_host_is_lost_and_not_before() {
    let cluster = cluster(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    // Registrations outlive the leader of discovery by twice their time, which would only make the test longer.
    let leader = raft_leader(Node::of(cluster.host(0))).unwrap();
    let mut hosts: Vec<_> = cluster.hosts().collect();
    hosts.sort_by_key(|host| !leader.contains(&format!("{}:", host.ip())));
    let [survivor, bystander, victim] = hosts[..] else { unreachable!("the cluster has three hosts") };
    let [idle_client, idle_server] = connect(bystander, survivor);

    a_stall_and_a_dead_daemon_end_nothing(&cluster, survivor, victim);
    a_quick_reboot_ends_the_other_side(&cluster, survivor, victim);
    a_long_partition_ends_both_sides(survivor, victim);

    check_open(&[&idle_client, &idle_server]).unwrap();
    cluster.down().unwrap();
}

fn a_stall_and_a_dead_daemon_end_nothing(cluster: &Cluster, survivor: Host<'_>, victim: Host<'_>) {
    let [client, server] = connect(survivor, victim);

    victim.cut().unwrap();
    check_holds_for(STALL_DURATION, "the connection is open", || check_open(&[&client, &server])).unwrap();
    victim.heal().unwrap();

    victim.kill_daemon().unwrap();
    wait_until(SETTLE_TIMEOUT * 2, "the host's registration has expired", || {
        let registered = block_on(client.node.discoverd().instances("flynn-host")).map(|hosts| hosts.len());
        if matches!(registered, Ok(2)) { Ok(()) } else { Err(registered) }
    })
    .unwrap();
    check_holds_for(CONFIRMATION_PERIOD, "the connection is open", || check_open(&[&client])).unwrap();

    victim.start_daemon().unwrap();
    wait_until_networked(cluster, SETTLE_TIMEOUT).unwrap();
    check_holds_for(STALL_DURATION, "the connection is open", || check_open(&[&client, &server])).unwrap();
}

/// The host is back before any other has missed it.
fn a_quick_reboot_ends_the_other_side(cluster: &Cluster, survivor: Host<'_>, victim: Host<'_>) {
    let [client, _] = connect(survivor, victim);
    // No server boots faster, and younger connections could belong to the new jobs.
    check_holds_for(Duration::from_secs(1), "the connection is open", || check_open(&[&client])).unwrap();

    victim.kill().unwrap();
    assert!(client.is_open(), "a power cut is silent");
    victim.start().unwrap();

    client.wait_until_closed();
    wait_until_networked(cluster, SETTLE_TIMEOUT).unwrap();
}

fn a_long_partition_ends_both_sides(survivor: Host<'_>, victim: Host<'_>) {
    let [client, server] = connect(victim, survivor);

    victim.cut().unwrap();
    server.wait_until_closed();
    assert!(client.is_open(), "a host that is cut off cannot know that it was given up");

    victim.heal().unwrap();
    client.wait_until_closed();
}
