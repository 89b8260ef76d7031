//! Forwarding of names outside the zone.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;

use crate::support::{Registry, Upstream, query, silent, start, tcp, texts, udp, with_edns};

const FIRST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const SECOND: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);

#[tokio::test]
async fn queries_go_to_the_first_upstream_over_the_clients_transport() {
    let first = Upstream::start(FIRST, 0, ResponseCode::NoError).await;
    let second = Upstream::start(SECOND, 0, ResponseCode::NoError).await;
    let (server, addr) = start(Registry::default(), vec![first.addr, second.addr]);
    let response = udp(addr, &query("Example.com.", RecordType::A)).await;
    assert_eq!(texts(&response.answers), ["Example.com. 192.0.2.1"]);
    assert!(!response.metadata.authoritative && response.metadata.recursion_available);
    tcp(addr, &query("example.com.", RecordType::A)).await;
    assert_eq!(first.transports(), ["udp", "tcp"]);
    assert!(second.transports().is_empty());
    assert_eq!(server.statistics().forwarded, 2);
    server.shutdown().await;
}

#[tokio::test]
async fn dead_silent_and_failing_upstreams_are_skipped() {
    let dead = Upstream::start(FIRST, 0, ResponseCode::NoError).await.stop().await;
    let (_socket, silent) = silent().await;
    let failing = Upstream::start(FIRST, 0, ResponseCode::ServFail).await;
    let good = Upstream::start(SECOND, 0, ResponseCode::NoError).await;
    for before in [vec![dead], vec![silent], vec![failing.addr], vec![dead, silent, failing.addr]] {
        let (_server, addr) = start(Registry::default(), [before.clone(), vec![good.addr]].concat());
        let started = Instant::now();
        let response = udp(addr, &query("example.com.", RecordType::A)).await;
        assert_eq!(texts(&response.answers), ["example.com. 192.0.2.2"], "{before:?}");
        assert!(started.elapsed() < Duration::from_millis(1900), "{before:?}: {:?}", started.elapsed());
        // The upstream that responded is now queried first.
        let started = Instant::now();
        udp(addr, &query("example.org.", RecordType::A)).await;
        assert!(started.elapsed() < Duration::from_millis(400), "{before:?}: {:?}", started.elapsed());
    }
}

#[tokio::test]
async fn the_response_is_servfail_without_a_reachable_upstream() {
    let dead = Upstream::start(FIRST, 0, ResponseCode::NoError).await.stop().await;
    let (server, addr) = start(Registry::default(), vec![dead]);
    let response = udp(addr, &query("example.com.", RecordType::A)).await;
    assert_eq!(
        (response.metadata.response_code, response.metadata.recursion_available),
        (ResponseCode::ServFail, true)
    );
    let over_tcp = tcp(addr, &query("example.com.", RecordType::A)).await;
    assert_eq!(over_tcp.metadata.response_code, ResponseCode::ServFail);
    assert_eq!(server.statistics().failed, 2);

    server.set_upstreams(vec![]);
    let response = udp(addr, &query("example.com.", RecordType::A)).await;
    assert_eq!(
        (response.metadata.response_code, response.metadata.recursion_available),
        (ResponseCode::ServFail, false)
    );
}

#[tokio::test]
async fn a_refusal_is_returned_only_if_no_upstream_succeeds() {
    let refusing = Upstream::start(FIRST, 0, ResponseCode::Refused).await;
    let missing = Upstream::start(FIRST, 0, ResponseCode::NXDomain).await;
    let (server, addr) = start(Registry::default(), vec![refusing.addr]);
    assert_eq!(udp(addr, &query("a.b.", RecordType::A)).await.metadata.response_code, ResponseCode::Refused);
    server.set_upstreams(vec![missing.addr, refusing.addr]);
    assert_eq!(udp(addr, &query("a.b.", RecordType::A)).await.metadata.response_code, ResponseCode::NXDomain);
    assert_eq!(refusing.transports().len(), 1, "NXDOMAIN is an answer");
}

#[tokio::test]
async fn responses_are_cached_and_served_stale_when_upstreams_are_down() {
    let upstream = Upstream::start(FIRST, 1, ResponseCode::NoError).await;
    let (server, addr) = start(Registry::default(), vec![upstream.addr]);
    let question = with_edns(query("example.com.", RecordType::A), 1232);
    assert_eq!(udp(addr, &question).await.answers[0].ttl, 1);
    let mut again = with_edns(query("EXAMPLE.com.", RecordType::A), 1232);
    again.metadata.id = question.metadata.id.wrapping_add(1);
    let cached = udp(addr, &again).await;
    assert_eq!(cached.queries[0].name().to_ascii(), "EXAMPLE.com.");
    assert_eq!((upstream.transports().len(), server.statistics().cached), (1, 1));
    // The EDNS state is part of the cache key.
    udp(addr, &query("example.com.", RecordType::A)).await;
    assert_eq!(upstream.transports().len(), 2);

    upstream.stop().await;
    // A fixed sleep, because this waits for the TTL to expire.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let stale = udp(addr, &question).await;
    assert_eq!(texts(&stale.answers), ["example.com. 192.0.2.1"], "better outdated than none");
    let unknown = udp(addr, &query("example.net.", RecordType::A)).await;
    assert_eq!(unknown.metadata.response_code, ResponseCode::ServFail);
}

#[tokio::test]
async fn the_server_is_never_its_own_upstream() {
    let (server, addr) = start(Registry::default(), vec![]);
    server.set_upstreams(vec![addr]);
    assert!(server.upstreams().is_empty());
    assert_eq!(udp(addr, &query("example.com.", RecordType::A)).await.metadata.response_code, ResponseCode::ServFail);
}
