//! Addresses and interfaces of containers.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use flynn_network::Access;
use flynn_types::id::JobId;
use futures_util::future::join_all;
use tokio::task::JoinSet;

use crate::lan::{Echo, Lan, exists, inside, interfaces, job, run, wait_until_reachable};

#[test]
fn attach_creates_an_interface_and_detach_removes_it() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let before = interfaces(&one);
    let a = one.container("a");
    let [first, second, third, _] = one.network().subnet().address().octets();
    assert_eq!(a.ip(), Ipv4Addr::new(first, second, third, 2));
    assert_eq!((a.attachment.prefix_len, a.attachment.gateway), (24, one.network().gateway()));
    let eth0 = run(&a.namespace, "ip addr show eth0");
    assert!(eth0.contains(&format!("inet {}/24", a.ip())) && !eth0.contains("inet6"), "{eth0}");
    assert!(eth0.contains(&format!("link/ether {}", a.attachment.mac)) && eth0.contains("ether fe:"), "{eth0}");
    assert!(run(&a.namespace, "ip addr show lo").contains("127.0.0.1/8"));
    assert!(run(&a.namespace, "ip route").contains(&format!("default via {} dev eth0", one.network().gateway())));
    let gateway = Echo::start(&one.namespace, one.network().gateway());
    assert_eq!(wait_until_reachable(&a.client(), gateway.address), a.ip());
    for round in ["first", "again"] {
        let network = one.network();
        let id = a.job.clone();
        let pin = one.pin(&a.job);
        one.run(async move {
            network.detach(&id, &pin).await;
            network.release(&id);
        });
        assert_eq!(interfaces(&one), before, "{round}");
        assert!(!exists(&one.pin(&a.job)));
    }
}

#[test]
fn the_apis_of_hosts_and_of_discovery_are_for_the_platform() {
    let lan = Lan::new();
    let (one, two) = (lan.start_host(1), lan.start_host(2));
    let (near, far) = (one.container("near"), two.container("far"));
    wait_until_reachable(&near.client(), far.echo().address); // from now on the hosts know each other
    let both = |ip: &Ipv4Addr| [1111, 1113].map(|port| SocketAddr::from((*ip, port)));
    let everywhere = [&one.namespace, &two.namespace, &near.namespace, &far.namespace];
    let listeners =
        everywhere.map(|namespace| inside(namespace, || both(&Ipv4Addr::UNSPECIFIED).map(TcpListener::bind)));
    assert!(listeners.iter().flatten().all(Result::is_ok), "{listeners:?}");

    let (own, other) = (one.network(), two.network());
    let hosts =
        [own.gateway(), one.config.external_ip, other.gateway(), other.subnet().address(), two.config.external_ip];
    let apis: Vec<SocketAddr> = hosts.iter().flat_map(both).collect();
    let others: Vec<SocketAddr> = [near.ip(), far.ip()].iter().flat_map(both).collect();
    for (name, access, expected) in [
        ("scheduler", Access::Platform, &apis[..]),
        ("blobstore", Access::Component, &apis[..]),
        ("shop", Access::Discovery, &apis[..1]),
        ("mask", Access::Confined, &apis[..1]),
        ("build", Access::Nothing, &[]),
    ] {
        let container = one.container_with(name, access);
        let reached = |addresses: &[SocketAddr]| -> Vec<SocketAddr> {
            let connects = |address: &SocketAddr| TcpStream::connect_timeout(address, Duration::from_secs(5)).is_ok();
            inside(&container.namespace, || addresses.iter().copied().filter(connects).collect())
        };
        assert_eq!(reached(&apis), expected, "{name}");
        assert_eq!(reached(&others), others, "{name}: what other containers offer");
    }
}

#[test]
fn a_failed_attachment_leaves_nothing() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let before = interfaces(&one);
    let network = one.network();
    let id = job("a");
    std::fs::write(one.config.pins_dir.join("file"), "").unwrap();
    let pin = one.config.pins_dir.join("file").join("netns");
    let failed = one.run(async move {
        let ip = network.allocate(&id, None).unwrap();
        network.attach(&id, ip, Access::Discovery, &pin).await.unwrap_err().to_string()
    });
    assert_eq!(failed, "connect job host-a to the network");
    assert_eq!(interfaces(&one), before);
}

#[test]
fn a_stale_interface_is_replaced_and_a_foreign_one_is_not() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let a = one.container("a");
    let network = one.network();
    let old = a.job.clone();
    let pin = one.pin(&job("b"));
    let ip = a.ip();
    one.run(async move {
        network.release(&old); // without `detach`
        network.allocate(&job("b"), Some(ip)).unwrap();
        network.attach(&job("b"), ip, Access::Discovery, &pin).await.unwrap();
    });
    run(&one.namespace, &format!("ip link add veth{:02x}09 type bridge", ip.octets()[2]));
    let network = one.network();
    let pin = one.pin(&job("c"));
    let failed = one.run(async move {
        let [a, b, c, _] = ip.octets();
        let ip = network.allocate(&job("c"), Some(Ipv4Addr::new(a, b, c, 9))).unwrap();
        network.attach(&job("c"), ip, Access::Discovery, &pin).await.unwrap_err().to_string()
    });
    assert!(failed.ends_with("exists and is not ours; remove it"), "{failed}");
    assert!(!exists(&one.pin(&job("c"))));
}

#[test]
fn two_hundred_containers_start_and_stop_at_once() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let network = one.network();
    let pins = one.config.pins_dir.clone();
    let (addresses, names) = one.run(async move {
        let mut jobs = JoinSet::new();
        for number in 0..200 {
            let (network, pins) = (Arc::clone(&network), pins.clone());
            jobs.spawn(async move {
                let id = job(&format!("job{number}"));
                let ip = network.allocate(&id, None).unwrap();
                let pin = pins.join(id.as_str()).join("netns");
                let attachment = network.attach(&id, ip, Access::Discovery, &pin).await.unwrap();
                (ip, attachment.veth_host)
            });
        }
        let done = jobs.join_all().await;
        let addresses: BTreeSet<Ipv4Addr> = done.iter().map(|(ip, _)| *ip).collect();
        let names: BTreeSet<String> = done.into_iter().map(|(_, name)| name).collect();
        (addresses, names)
    });
    assert_eq!((addresses.len(), names.len()), (200, 200));
    let ports = run(&one.namespace, "ip -br link show master flynnbr0 up");
    assert_eq!(ports.lines().count(), 200);

    // The kernel's answers to so many requests do not fit into the buffer of one socket.
    let (network, pins) = (one.network(), one.config.pins_dir.clone());
    one.run(async move {
        let ids: Vec<_> = (0..200).map(|number| job(&format!("job{number}"))).collect();
        let detach = async |id: &JobId| network.detach(id, &pins.join(id.as_str()).join("netns")).await;
        join_all(ids.iter().map(detach)).await;
    });
    assert_eq!(run(&one.namespace, "ip -br link show master flynnbr0"), "");
}
