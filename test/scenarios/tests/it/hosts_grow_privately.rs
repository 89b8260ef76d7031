//! A server that has started on its public address grows into a cluster over its private network.

use flynn_harness::{Cluster, ClusterOptions, Daemon, Host, NetworkOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, SETTLE_TIMEOUT, wait_until_formed, wait_until_networked};

use crate::hosts_admit_only_members::{a_job_fetches_the_file, serve_file};
use crate::servers_are_checked::check_after;
use crate::users_push_code::assert_contains;

/// Makes the provider drop the tunnel's packets to these networks.
fn block_tunnel(cluster: &Cluster, networks: &str) {
    let rules = format!(
        "add table bridge firewall; flush table bridge firewall
        add chain bridge firewall tunnel {{ type filter hook prerouting priority 0; }}
        add rule bridge firewall tunnel ip daddr {{ {networks} }} udp dport 5002 drop"
    );
    cluster.run_at_hub(&format!("nft -f - <<'END'\n{rules}\nEND")).unwrap();
}

fn init(host: Host<'_>, options: &str) {
    host.output(["sh", "-c", &format!("flynn-host init {options}")]).unwrap();
}

fn wait_for_log(host: Host<'_>, text: &str) {
    wait_until(SETTLE_TIMEOUT, &format!("{} logs {text:?}", host.id()), || {
        let log = std::fs::read_to_string(host.dir().join("log/flynn-host.log")).unwrap();
        if log.contains(text) { Ok(()) } else { Err("not yet") }
    })
    .unwrap();
}

#[test]
fn a_single_server_grows_whichever_of_its_addresses_the_operator_names() {
    let omitted = ["--external-ip", "--listen-ip", "--peer-ips"].map(str::to_owned).into();
    let cluster = Cluster::up(ClusterOptions {
        hosts: 4,
        daemon: Daemon { omitted, ..Daemon::default() },
        start_daemons: false,
        network: NetworkOptions { public_hosts: 3, mtu: Some(1450), ..NetworkOptions::default() },
        ..ClusterOptions::default()
    })
    .unwrap();
    let [first, second, third, behind_nat] = [0, 1, 2, 3].map(|index| cluster.host(index));
    first.start_daemon().unwrap();
    let token =
        wait_until(SETTLE_TIMEOUT, "a token is printed", || first.output(["flynn-host", "join-token"])).unwrap();
    let (public, token) = (first.public_ip().unwrap(), token.trim());

    both_hosts_say_why_a_join_fails(&cluster, token);

    block_tunnel(&cluster, "203.0.113.0/24");
    for host in [third, behind_nat] {
        init(host, &format!("--peer-ips {public} --join-token {token}"));
        host.start_daemon().unwrap();
    }
    wait_until_networked(&cluster, CHANGE_TIMEOUT).unwrap();
    wait_until_formed(&cluster, 3, CHANGE_TIMEOUT).unwrap();
    let server = serve_file(first);
    for host in [second, third, behind_nat] {
        a_job_fetches_the_file(host, &server);
    }

    // The hosts remember the way.
    cluster.kill_all().unwrap();
    cluster.start_in_order(&[3, 2, 1, 0]).unwrap();
    wait_until_networked(&cluster, CHANGE_TIMEOUT).unwrap();
    a_job_fetches_the_file(first, &serve_file(behind_nat));
    cluster.down().unwrap();
}

/// The second host names the first one's private address.
fn both_hosts_say_why_a_join_fails(cluster: &Cluster, token: &str) {
    let (member, newcomer) = (cluster.host(0), cluster.host(1));
    init(newcomer, &format!("--peer-ips {}", member.ip()));
    newcomer.start_daemon().unwrap();
    wait_for_log(newcomer, "10.99.0.11 does not let this host join");
    assert_contains(&check_after(member, "true").1, &["refused the request of 10.99.0.12", "flynn-host join-token"]);

    block_tunnel(cluster, "203.0.113.0/24, 10.99.0.0/24");
    init(newcomer, &format!("--join-token {token}"));
    newcomer.restart_daemon().unwrap();
    for (host, other) in [(member, newcomer), (newcomer, member)] {
        wait_for_log(host, "does not answer through the tunnel");
        assert_contains(
            &check_after(host, "true").1,
            &[&format!("open UDP port 5002 between this host and {}", other.ip())],
        );
    }
}
