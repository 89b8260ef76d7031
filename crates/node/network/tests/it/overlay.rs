//! Packets between containers, hosts and the world outside.

use std::net::Ipv4Addr;
use std::sync::atomic::Ordering;

use tokio_util::sync::CancellationToken;

use crate::lan::{Echo, Lan, client, ping, run, wait_until, wait_until_reachable};

#[test]
fn containers_of_two_hosts_talk_with_their_own_addresses() {
    let lan = Lan::new();
    let (one, two) = (lan.start_host(1), lan.start_host(2));
    let (a, b) = (one.container("a"), two.container("b"));
    assert_ne!(one.network().subnet(), two.network().subnet());
    let echo = b.echo();
    assert_eq!(wait_until_reachable(&a.client(), echo.address), a.ip(), "never masqueraded inside the cluster");
    let back = a.echo();
    assert_eq!(wait_until_reachable(&b.client(), back.address), b.ip());
    // Host to container of the other host: the host's overlay address.
    assert_eq!(wait_until_reachable(&client(&one.namespace), echo.address), one.network().subnet().address());
    let neighbour = one.container("neighbour");
    assert_eq!(wait_until_reachable(&neighbour.client(), back.address), neighbour.ip());
}

#[test]
fn outbound_traffic_is_masqueraded() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let outside = Echo::start(&lan.switch, Ipv4Addr::new(10, 99, 0, 254));
    assert_eq!(wait_until_reachable(&one.container("a").client(), outside.address), Ipv4Addr::new(10, 99, 0, 1));
}

#[test]
fn packets_of_the_containers_size_pass_in_one_piece() {
    for (underlay_mtu, mtu) in [(1500, 1450), (1400, 1350), (9000, 8950)] {
        let lan = Lan::new();
        let (mut one, mut two) = (lan.host(1), lan.host(2));
        run(&lan.switch, &format!("ip link set port1 mtu {underlay_mtu}"));
        run(&lan.switch, &format!("ip link set port2 mtu {underlay_mtu}"));
        run(&one.namespace, &format!("ip link set wan mtu {underlay_mtu}"));
        run(&two.namespace, &format!("ip link set wan mtu {underlay_mtu}"));
        one.start(None);
        two.start(None);
        let (a, b) = (one.container("a"), two.container("b"));
        assert_eq!((one.network().mtu(), a.attachment.mtu), (mtu, mtu));
        assert!(run(&a.namespace, "ip link show eth0").contains(&format!("mtu {mtu} ")));
        let echo = b.echo();
        let socket = a.client();
        wait_until_reachable(&socket, echo.address);
        // A datagram that fits carries the don't-fragment flag (Linux's default, ip(7)).
        let largest = vec![b'x'; usize::try_from(mtu).unwrap() - 28];
        assert_eq!(ping(&socket, echo.address, &largest), Some(a.ip()));
        for namespace in [&a.namespace, &one.namespace] {
            let counters = run(namespace, "cat /proc/net/snmp");
            let mut ip = counters.lines().filter(|line| line.starts_with("Ip:")).map(|line| line.split(' '));
            let (mut names, mut values) = (ip.next().unwrap(), ip.next().unwrap());
            let fragments = names.position(|name| name == "FragCreates").and_then(|at| values.nth(at));
            assert_eq!(fragments, Some("0"));
        }
    }
}

#[test]
fn a_daemon_restart_loses_no_packet() {
    let lan = Lan::new();
    let (mut one, mut two) = (lan.start_host(1), lan.start_host(2));
    let (a, b) = (one.container("a"), two.container("b"));
    let echo = b.echo();
    let socket = a.client();
    socket.set_read_timeout(Some(flynn_test_support::timeout::seconds(2))).unwrap();
    wait_until_reachable(&socket, echo.address);
    let restarts = std::thread::spawn(move || {
        for _ in 0..3 {
            for (host, container) in [(&mut one, &a), (&mut two, &b)] {
                let lease = host.stop();
                host.start(Some(lease));
                host.network().reserve(&container.job, container.ip());
                let network = host.network();
                wait_until("the peer is known again", || network.status().peers.is_some());
                host.run(async move {
                    network.reconcile().await.unwrap();
                    network.reconcile().await.unwrap();
                    assert_eq!(network.status().repairs, 0, "nothing was to be put right");
                });
            }
        }
        let next = one.container("next");
        assert_ne!(next.ip(), a.ip());
        (one, two, a, b)
    });
    let mut sent = 0;
    while !restarts.is_finished() {
        sent += 1;
        assert!(ping(&socket, echo.address, b"stream").is_some(), "datagram {sent} was lost");
    }
    assert!(sent > 100, "{sent}");
    restarts.join().unwrap();
}

#[test]
fn a_host_with_a_new_address_keeps_its_subnet_and_is_found() {
    let lan = Lan::new();
    let (one, mut two) = (lan.start_host(1), lan.start_host(2));
    let (a, b) = (one.container("a"), two.container("b"));
    let echo = b.echo();
    let socket = a.client();
    wait_until_reachable(&socket, echo.address);
    let lease = two.stop();
    run(&two.namespace, "ip addr add 10.99.0.222/24 dev wan");
    run(&two.namespace, "ip addr del 10.99.0.2/24 dev wan");
    // Removing the first address of an interface takes its secondary ones and routes along.
    run(&two.namespace, "ip addr replace 10.99.0.222/24 dev wan");
    two.config.external_ip = Ipv4Addr::new(10, 99, 0, 222);
    two.start(Some(lease.clone()));
    assert_eq!(two.network().subnet(), lease.subnet);
    assert_eq!(wait_until_reachable(&socket, echo.address), a.ip());
    let peers = one.network().status().peers.unwrap();
    assert_eq!(peers[0].external_ip, two.config.external_ip);
}

#[test]
fn the_network_starts_from_its_saved_lease_while_the_store_is_unreachable() {
    let lan = Lan::new();
    let (mut one, two) = (lan.start_host(1), lan.start_host(2));
    let (a, b) = (one.container("a"), two.container("b"));
    let echo = b.echo();
    let socket = a.client();
    wait_until_reachable(&socket, echo.address);
    let lease = one.stop();
    lan.store.unreachable.store(true, Ordering::SeqCst);
    one.start(Some(lease.clone()));
    let network = one.network();
    wait_until("the store error is reported", || network.status().lease_error.is_some());
    assert_eq!((network.subnet(), network.status().peers), (lease.subnet, None));
    assert!(ping(&socket, echo.address, b"still").is_some(), "what is not known is not removed");
    lan.store.unreachable.store(false, Ordering::SeqCst);
    wait_until("the other host is known again", || network.status().peers.is_some_and(|peers| peers.len() == 1));
}

#[test]
fn status_is_healthy_alone_and_with_a_neighbour_that_answers() {
    let lan = Lan::new();
    let one = lan.start_host(1);
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let serve = |host: &crate::lan::Host| {
        let network = host.network();
        let stop = stop.clone();
        host.spawn(async move {
            let listener = tokio::net::TcpListener::bind("0.0.0.0:5002").await.unwrap();
            network.serve_status(listener, stop).await.unwrap();
        });
    };
    serve(&one);
    let get = |path: &str| -> String {
        use std::io::{Read as _, Write as _};
        crate::lan::inside(&one.namespace, || {
            let mut response = String::new();
            if let Ok(mut stream) = std::net::TcpStream::connect("10.99.0.1:5002") {
                write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
                stream.read_to_string(&mut response).unwrap();
            }
            response
        })
    };
    wait_until("the status is served", || get("/ping").starts_with("HTTP/1.1 200"));
    assert!(get("/.well-known/status").starts_with("HTTP/1.1 200"));
    let two = lan.start_host(2);
    wait_until("a silent neighbour is noticed", || get("/.well-known/status").starts_with("HTTP/1.1 500"));
    serve(&two);
    wait_until("the neighbour answers", || get("/.well-known/status").contains("\"status\": \"healthy\""));
}
