//! Servers as providers deliver them: with equal names, a public and a private address, and from copied disks.

use flynn_harness::{Cluster, ClusterOptions, Daemon, Host};
use flynn_scenarios::{Node, SETTLE_TIMEOUT, wait_until_formed};

use crate::users_push_code::assert_contains;

/// A default route through an address for documentation. Its device leads nowhere.
const PUBLIC_NETWORK: &str = "ip link add public type veth peer name nowhere; ip link set nowhere up; \
                              ip address add 203.0.113.7/24 dev public; ip link set public up; \
                              ip route replace default via 203.0.113.1";
/// Mounts a writable DMI directory, so that the test can set the machine's UUID.
const FIRMWARE: &str = "mount -t tmpfs firmware /sys/class; mkdir -p /sys/class/dmi/id";

fn run(host: Host<'_>, line: &str) -> String {
    host.output(["sh", "-ec", line]).unwrap()
}

fn set_machine(host: Host<'_>, number: u8) {
    run(host, &format!("echo 00112233-4455-6677-8899-aabbccddee{number:02x} >/sys/class/dmi/id/product_uuid"));
}

/// Returns the host's id and the URL that it publishes.
fn identity(host: Host<'_>) -> (String, String) {
    let status = Node::of(host).status().unwrap();
    (status.id, status.url)
}

#[test]
fn servers_of_one_image_become_two_hosts_on_their_private_network() {
    let daemon = Daemon {
        omitted: ["--id", "--external-ip", "--listen-ip", "--peer-ips"].map(str::to_owned).into(),
        args: ["--peer-ips", "10.99.0.11"].map(str::to_owned).into(),
        ..Daemon::default()
    };
    let options = ClusterOptions { hosts: 2, daemon, start_daemons: false, ..ClusterOptions::default() };
    let cluster = Cluster::up(options).unwrap();
    let (first, second) = (cluster.host(0), cluster.host(1));
    for host in cluster.hosts() {
        run(host, &format!("hostname web-1; {PUBLIC_NETWORK}; {FIRMWARE}"));
        set_machine(host, 1);
        host.start_daemon().unwrap();
    }
    wait_until_formed(&cluster, 1, SETTLE_TIMEOUT).unwrap();
    assert_eq!(identity(first), ("web1".to_owned(), "http://10.99.0.11:1113".to_owned()));
    let own = identity(second);
    assert!(own.0.starts_with("web1_") && own.1 == "http://10.99.0.12:1113", "{own:?}");

    run(second, "hostname renamed");
    second.restart_daemon().unwrap();
    assert_eq!(identity(second), own);

    a_copied_disk_waits_for_the_operator(second);
    assert_eq!(identity(second), own);
    a_host_of_an_earlier_release_keeps_its_name_and_public_address(first);
    cluster.down().unwrap();
}

fn a_copied_disk_waits_for_the_operator(host: Host<'_>) {
    host.stop_daemon().unwrap();
    set_machine(host, 2);
    let refusal = format!("{:#}", host.start_daemon().unwrap_err());
    assert_contains(&refusal, &["was written on another machine", "flynn-host check --same-host"]);
    let check = |option: &str| {
        let config = serde_json::json!({"args": ["--state", host.dir().join("state/host-state.redb")]});
        run(
            host,
            &format!(
                "echo '{config}' >/run/host.json; FLYNN_HOST_CONFIG=/run/host.json flynn-host check {option} || true"
            ),
        )
    };
    assert_contains(&check(""), &["another machine"]);
    assert!(!check("--same-host").contains("another machine"));
    host.start_daemon().unwrap();
}

fn a_host_of_an_earlier_release_keeps_its_name_and_public_address(host: Host<'_>) {
    host.stop_daemon().unwrap();
    std::fs::remove_file(host.dir().join("state/identity.json")).unwrap();
    run(host, "hostname ubuntu");
    host.start_daemon().unwrap();
    assert_eq!(identity(host), ("ubuntu".to_owned(), "http://203.0.113.7:1113".to_owned()));
}
