//! Subnet leases.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use flynn_network::Leases;

use crate::lan::{Echo, Lan, run, wait_until, wait_until_reachable};

#[test]
fn twenty_hosts_that_start_at_once_have_twenty_subnets() {
    let lan = Lan::new();
    let mut hosts: Vec<_> = (1..=20).map(|number| lan.host(number)).collect();
    std::thread::scope(|scope| {
        for host in &mut hosts {
            scope.spawn(|| host.start(None));
        }
    });
    let subnets: BTreeSet<_> = hosts.iter().map(|host| host.network().subnet()).collect();
    assert_eq!(subnets.len(), 20);
    for host in &hosts {
        assert_eq!(lan.store.leases().of_host(&host.config.host_id), Some(host.network().subnet()));
        wait_until("all hosts know each other", || {
            host.network().status().peers.is_some_and(|peers| peers.len() == 19)
        });
    }
}

#[test]
fn a_lost_document_is_written_again_without_a_change() {
    let lan = Lan::new();
    let (one, two) = (lan.start_host(1), lan.start_host(2));
    let before = lan.store.leases();
    lan.store.overwrite(Leases::default());
    wait_until("both leases are back", || lan.store.leases() == before);
    assert_eq!(one.network().status().subnet, one.network().subnet());
    assert_eq!(before.of_host(&two.config.host_id), Some(two.network().subnet()));
}

#[test]
fn a_second_daemon_with_the_same_id_is_reported_and_does_not_flap() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let mut twin = lan.host(7);
    twin.config.host_id = one.config.host_id.clone();
    twin.start(None);
    let network = one.network();
    wait_until("the twin is noticed", || network.status().host_id_used_by == Some(twin.config.external_ip));
    let taken = lan.store.leases();
    assert_eq!(taken.of_host(&one.config.host_id), Some(network.subnet()));
    let again = Arc::clone(&network);
    one.run(async move { again.reconcile().await }).unwrap();
    assert_eq!(lan.store.leases(), taken);
}

#[test]
fn the_last_subnet_is_reclaimed_from_a_departed_host() {
    let lan = Lan::new();
    let [mut one, mut two] = [1, 2].map(|number| {
        let mut host = lan.host(number);
        (host.config.network, host.config.subnet_len) = ("10.1.0.0/25".parse().unwrap(), 26);
        host
    });
    one.start(None);
    let subnet = one.network().subnet();
    one.stop();
    let store = &lan.store;
    let second = two.config.host_id.clone();
    *store.hosts.lock().unwrap() = Some(BTreeSet::from([second.clone()]));
    std::thread::scope(|scope| {
        let starting = scope.spawn(|| two.start(None));
        wait_until("the second host has looked for a subnet", || store.hosts_calls.load(Ordering::SeqCst) > 1);
        assert_eq!(store.leases().of_host(&second), None, "the first machine is up, only its daemon is not");
        run(&one.namespace, "ip link set wan down");
        starting.join().unwrap();
    });
    assert_eq!((two.network().subnet(), store.leases().of_host(&second)), (subnet, Some(subnet)));
}

#[test]
fn a_host_with_more_containers_than_addresses_leases_further_subnets() {
    let lan = Lan::new();
    let [mut one, mut two] = [1, 2].map(|number| {
        let mut host = lan.host(number);
        // Five containers fit into a subnet.
        (host.config.network, host.config.subnet_len) = ("10.1.0.0/24".parse().unwrap(), 29);
        host
    });
    one.start(None);
    two.start(None);
    let containers: Vec<_> = (0..12).map(|number| one.container(&format!("c{number}"))).collect();
    let addresses: BTreeSet<_> = containers.iter().map(crate::lan::Container::ip).collect();
    assert_eq!((addresses.len(), one.network().status().additional_subnets.len()), (12, 2));
    let far = two.container("far");
    let outside = Echo::start(&lan.switch, Ipv4Addr::new(10, 99, 0, 254));
    let all_talk = |one: &crate::lan::Host| {
        let (there, first) = (far.echo(), containers[0].echo());
        for container in &containers[1..] {
            assert_eq!(
                wait_until_reachable(&container.client(), there.address),
                container.ip(),
                "other hosts know all subnets"
            );
            assert_eq!(
                wait_until_reachable(&container.client(), first.address),
                container.ip(),
                "also within the host"
            );
            assert_eq!(wait_until_reachable(&container.client(), outside.address), one.config.external_ip);
            assert_eq!(wait_until_reachable(&far.client(), container.echo().address), far.ip());
            let route = run(&container.namespace, &format!("ip route get {}", containers[0].ip()));
            assert!(!route.contains("redirected"), "{route}");
        }
    };
    all_talk(&one);
    let lease = one.stop();
    assert_eq!(lease.additional.len(), 2);
    one.start(Some(lease.clone()));
    containers.iter().for_each(|container| one.network().reserve(&container.job, container.ip()));
    wait_until("the other host is known again", || one.network().status().peers.is_some());
    all_talk(&one);
    assert_eq!(one.network().status().repairs, 0);
    let before = lan.store.leases();
    lan.store.overwrite(Leases::default());
    wait_until("all leases are back", || lan.store.leases() == before);
    assert_eq!(*one.network().lease().borrow(), Some(lease));
}
