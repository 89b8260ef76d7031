//! Repair of external changes, and clean-up.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

use flynn_network::Network;

use crate::lan::{Echo, Host, Lan, exists, inside, interfaces, ping, run, wait_until, wait_until_reachable};

#[test]
fn external_changes_are_repaired() {
    let lan = Lan::new();
    let (one, two) = (lan.start_host(1), lan.start_host(2));
    let (a, b) = (one.container("a"), two.container("b"));
    let echo = b.echo();
    let socket = a.client();
    wait_until_reachable(&socket, echo.address);
    let other = two.network().subnet();
    let other_mac = format!(
        "02:42:{:02x}:{:02x}:{:02x}:00",
        other.address().octets()[0],
        other.address().octets()[1],
        other.address().octets()[2]
    );
    let gateway = one.network().gateway();
    for command in [
        format!("ip route del {other}"),
        format!("ip neigh del {} dev flannel.1", other.address()),
        format!("bridge fdb del {other_mac} dev flannel.1"),
        format!("bridge fdb replace {other_mac} dev flannel.1 dst 10.99.0.77 self permanent"),
        "ip link set flannel.1 down".to_owned(),
        "ip link set flannel.1 mtu 600".to_owned(),
        "ip link set flannel.1 address 0a:00:00:00:00:01".to_owned(),
        "ip link del flannel.1".to_owned(),
        format!("ip link set {} nomaster", a.attachment.veth_host),
        format!("ip link set {} down", a.attachment.veth_host),
        "ip link set flynnbr0 down".to_owned(),
        format!("ip addr del {gateway}/24 dev flynnbr0"),
        "ip link del flynnbr0".to_owned(),
        "sysctl -w net.ipv4.ip_forward=0".to_owned(),
    ] {
        run(&one.namespace, &command);
        // Reconcile explicitly, to avoid waiting for the interval after changes that send no notification.
        let network = one.network();
        one.run(async move { network.reconcile().await }).unwrap();
        wait_until(&format!("repaired after: {command}"), || ping(&socket, echo.address, b"again").is_some());
    }
    assert!(one.network().status().repairs > 0);
    let mtu = run(&one.namespace, "ip link show flannel.1");
    assert!(mtu.contains("mtu 1450"), "{mtu}");
}

#[test]
fn device_changes_are_repaired_automatically() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let a = one.container("a");
    run(&one.namespace, &format!("ip link set {} nomaster", a.attachment.veth_host));
    let echo = Echo::start(&one.namespace, one.network().gateway());
    wait_until_reachable(&a.client(), echo.address);
}

#[test]
fn a_flushed_firewall_is_repaired_automatically() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let table = || run(&one.namespace, "nft -s list ruleset");
    let before = table();
    assert!(before.contains("masquerade"), "{before}");
    for command in ["nft flush ruleset", "nft flush table ip flynn", "nft add rule ip flynn forward drop"] {
        run(&one.namespace, command);
        wait_until(&format!("repaired after: {command}"), || table() == before);
    }
}

#[test]
fn another_firewall_that_drops_is_reported() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    run(&one.namespace, "nft add table inet filter");
    run(&one.namespace, "nft add chain inet filter FORWARD { type filter hook forward priority 0 ; policy drop ; }");
    let network = one.network();
    one.run(async move { network.reconcile().await }).unwrap();
    assert_eq!(one.network().status().foreign_drops, ["inet filter FORWARD"]);
}

#[test]
fn containers_work_behind_the_firewalls_of_docker_and_of_cloud_images() {
    let lan = Lan::new();
    let (one, two) = (lan.start_host(1), lan.start_host(2));
    let (a, b) = (one.container("a"), two.container("b"));
    let (remote, gateway) = (b.echo(), Echo::start(&one.namespace, one.network().gateway()));
    let socket = a.client();
    let iptables = |arguments: &str| run(&one.namespace, &format!("iptables {arguments}"));
    let reconcile = || {
        let network = one.network();
        one.run(async move { network.reconcile().await }).unwrap();
    };
    reconcile();
    assert_eq!(iptables("-S"), "-P INPUT ACCEPT\n-P FORWARD ACCEPT\n-P OUTPUT ACCEPT\n");

    let forbidden = Echo::start(&one.namespace, one.network().gateway());
    iptables("-P FORWARD DROP");
    iptables("-A INPUT -p udp --dport 5002 -j ACCEPT");
    iptables(&format!("-A INPUT -p udp --dport {} -j DROP", forbidden.address.port()));
    iptables("-A INPUT -j REJECT --reject-with icmp-host-prohibited");
    reconcile();
    wait_until_reachable(&socket, remote.address);
    wait_until_reachable(&socket, gateway.address);
    wait_until_reachable(&b.client(), a.echo().address);
    assert_eq!(ping(&socket, forbidden.address, b"the operator's rule comes first"), None);
    assert_eq!(one.network().status().foreign_drops, [""; 0]);
    let rules = iptables("-S");
    reconcile();
    assert_eq!(iptables("-S"), rules);
}

/// Describes all kernel state that a network could leave on a host.
fn kernel_state(host: &Host) -> String {
    let links = interfaces(host);
    let routes = run(&host.namespace, "ip route");
    let rules = run(&host.namespace, "nft -s list ruleset");
    let neighbours = run(&host.namespace, "ip neigh show nud permanent");
    let mounts = std::fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
    let pins = mounts.lines().filter(|line| line.contains(" - nsfs ")).count();
    format!("{links:?}\n{routes}\n{rules}\n{neighbours}\n{pins} pins")
}

#[test]
fn after_clean_up_nothing_is_left() {
    let lan = Lan::new();
    let mut one = lan.host(1);
    run(&one.namespace, "iptables -P FORWARD DROP");
    let before = kernel_state(&one);
    one.start(None);
    let _two = lan.start_host(2);
    let (a, _b) = (one.container("a"), one.container("b"));
    let network = one.network();
    wait_until("the other host is known", || network.status().peers.is_some_and(|peers| !peers.is_empty()));
    assert_ne!(kernel_state(&one), before);
    drop(network);
    one.stop();
    for round in ["first", "again"] {
        let config = one.config.clone();
        one.run(async move { Network::clean_up(&config).await }).unwrap();
        assert_eq!(kernel_state(&one), before, "{round}");
        assert!(!exists(&one.pin(&a.job)));
    }
}

#[test]
fn an_interface_that_someone_has_described_in_latin_1_does_not_stop_the_clean_up() {
    let lan = Lan::new();
    let mut one = lan.start_host(1);
    one.stop();

    let mut describe = Command::new("ip");
    describe.args(["link", "set", "lo", "alias"]).arg(OsStr::from_bytes(b"B\xfcro"));
    assert!(inside(&one.namespace, || describe.status()).unwrap().success());

    let config = one.config.clone();
    one.run(async move { Network::clean_up(&config).await }).unwrap();
    assert!(!interfaces(&one).contains(&one.config.bridge_name));
}

#[test]
fn leftovers_of_jobs_that_are_gone_are_removed() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let (a, b) = (one.container("a"), one.container("b"));
    let network = one.network();
    let live = BTreeSet::from([a.job.clone()]);
    let removed =
        one.run(async move { (network.remove_leftovers(&live).await, network.remove_leftovers(&live).await) });
    assert_eq!(removed, (2, 0), "interface and pin, once");
    assert!(exists(&one.pin(&a.job)) && !exists(&one.pin(&b.job)));
    let echo = Echo::start(&one.namespace, one.network().gateway());
    wait_until_reachable(&a.client(), echo.address);
    assert!(!run(&one.namespace, "ip -br link").contains(&b.attachment.veth_host));
}

#[test]
fn a_removed_lease_takes_its_route_along() {
    let lan = Lan::new();
    let (one, mut two) = (lan.start_host(1), lan.start_host(2));
    let other = two.network().subnet();
    let has_route = || run(&one.namespace, "ip route").contains(&other.to_string());
    wait_until("the route is there", has_route);
    two.stop();
    let mut leases = lan.store.leases();
    assert!(leases.forget(&two.config.host_id));
    lan.store.overwrite(leases);
    wait_until("the route is gone", || !has_route());
    let entries =
        run(&one.namespace, "bridge fdb show dev flannel.1") + &run(&one.namespace, "ip neigh show dev flannel.1");
    assert!(!entries.contains("02:42"), "{entries}");
}
