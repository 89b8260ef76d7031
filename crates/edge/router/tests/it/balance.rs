//! Sticky cookies, load, leaders.

use flynn_types::router::Route;

use crate::backend::Backend;
use crate::client::{Client, RawResponse};
use crate::rig::{Rig, cookie_key, eventually, members, route, sticky, with_leader};

const ATTRIBUTES: &str = "; Path=/; HttpOnly";

/// Sends a request with a cookie. Returns the response and the cookie that it sets.
async fn round_trip(rig: &Rig, cookie: &str) -> (RawResponse, Option<String>) {
    let line = if cookie.is_empty() { String::new() } else { format!("Cookie: a=b; _backend={cookie}\r\n") };
    let response = rig.client().await.round_trip(format!("GET / HTTP/1.1\r\nHost: example.com\r\n{line}\r\n")).await;
    let set = response.header("set-cookie").map(|line| {
        let value = line.strip_prefix("_backend=").and_then(|rest| rest.strip_suffix(ATTRIBUTES));
        value.expect("the cookie has the attributes for plain HTTP").to_owned()
    });
    (response, set)
}

#[tokio::test]
async fn a_client_stays_with_its_backend() {
    let (first, second) = (Backend::named("1").await, Backend::named("2").await);
    let rig = Rig::start(vec![sticky("example.com", "s")], vec![members("s", &[first.address])]).await;
    let (_, cookie) = round_trip(&rig, "").await;
    let cookie = cookie.expect("the first response sets a cookie");
    assert_eq!(cookie_key().open(&cookie), Some(first.address));
    rig.members(members("s", &[first.address, second.address])).await;
    for _ in 0..10 {
        let (response, set) = round_trip(&rig, &cookie).await;
        assert_eq!((response.text().as_str(), set), ("1", None));
    }
    rig.members(members("s", &[second.address])).await;
    for _ in 0..10 {
        let (response, set) = round_trip(&rig, &cookie).await;
        assert_eq!(response.text(), "2");
        assert_eq!(cookie_key().open(&set.expect("a new cookie")), Some(second.address));
    }
}

#[tokio::test]
async fn upgrades_are_sticky_too() {
    let switching = || {
        Backend::scripted(async |mut backend| {
            backend.head_of_request().await;
            let head = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n";
            backend.send(head).await;
            backend.rest().await;
        })
    };
    let (first, second) = (switching().await, switching().await);
    let rig = Rig::start(vec![sticky("example.com", "s")], vec![members("s", &[first.address])]).await;
    let upgrade = async |cookie: &str| {
        let mut client = rig.client().await;
        let lines = format!("Connection: upgrade\r\nUpgrade: x\r\nCookie: _backend={cookie}");
        client.send(format!("GET / HTTP/1.1\r\nHost: example.com\r\n{lines}\r\n\r\n")).await;
        let response = client.head().await;
        assert_eq!(response.status, 101);
        response.header("set-cookie").map(|line| line["_backend=".len()..].trim_end_matches(ATTRIBUTES).to_owned())
    };
    let cookie = upgrade("").await.expect("a cookie");
    rig.members(members("s", &[first.address, second.address])).await;
    for _ in 0..5 {
        assert_eq!(upgrade(&cookie).await, None);
    }
    assert_eq!(first.connections(), 6);
    rig.members(members("s", &[second.address])).await;
    assert_eq!(cookie_key().open(&upgrade(&cookie).await.expect("a new cookie")), Some(second.address));
}

#[tokio::test]
async fn two_sticky_routes_of_a_domain_keep_their_own_cookies() {
    let (web, socket) = (Backend::named("web").await, Backend::named("socket").await);
    let routes = vec![
        sticky("example.com", "web"),
        Route { id: "socket".into(), path: "/socket.io/".into(), ..sticky("example.com", "socket") },
    ];
    let rig = Rig::start(routes, vec![members("web", &[web.address]), members("socket", &[socket.address])]).await;
    let poll = async |cookies: &str| {
        let request = format!("GET /socket.io/?EIO=4 HTTP/1.1\r\nHost: example.com\r\nCookie: {cookies}\r\n\r\n");
        rig.client().await.round_trip(request).await.header("set-cookie").map(str::to_owned)
    };

    let of_web = format!("_backend={}", round_trip(&rig, "").await.1.expect("a cookie"));
    let line = poll(&of_web).await.expect("another cookie");
    let (of_socket, attributes) = line.split_once("; ").expect("attributes");
    assert_eq!(attributes, "Path=/socket.io; HttpOnly");

    // Browsers send the cookie with the longer path first.
    assert_eq!(poll(&format!("{of_socket}; {of_web}; city=München")).await, None);
}

#[tokio::test]
async fn a_foreign_cookie_is_replaced() {
    let backend = Backend::named("1").await;
    let rig = Rig::start(vec![sticky("example.com", "s")], vec![members("s", &[backend.address])]).await;
    let foreign = flynn_router::CookieKey::random().seal(backend.address);
    for cookie in ["garbage", &foreign] {
        let (response, set) = round_trip(&rig, cookie).await;
        assert_eq!((response.status, cookie_key().open(&set.expect("a cookie"))), (200, Some(backend.address)));
        assert!(backend.last().header("cookie").contains(cookie), "the backend sees it as well");
    }
}

#[tokio::test]
async fn requests_avoid_a_busy_backend() {
    let slow = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n").await;
        backend.is_closed().await;
    })
    .await;
    let others = [Backend::named("1").await, Backend::named("2").await];
    let addresses = [slow.address, others[0].address, others[1].address];
    let rig = Rig::start(vec![sticky("example.com", "s")], vec![members("s", &addresses)]).await;
    let cookie = cookie_key().seal(slow.address);
    let mut open: Vec<Client> = Vec::new();
    for _ in 0..10 {
        let mut client = rig.client().await;
        client.send(format!("GET / HTTP/1.1\r\nHost: example.com\r\nCookie: _backend={cookie}\r\n\r\n")).await;
        assert_eq!(client.head().await.status, 200);
        open.push(client);
    }
    for _ in 0..10 {
        assert_eq!(round_trip(&rig, "").await.0.status, 200);
    }
    assert_eq!(slow.connections(), 10);
}

#[tokio::test]
async fn only_the_leader_is_asked() {
    let (one, two) = (Backend::named("1").await, Backend::named("2").await);
    let addresses = [one.address, two.address];
    let leads = Route { leader: true, ..route("example.com", "s") };
    let rig = Rig::start(vec![leads], vec![with_leader("s", &addresses, two.address)]).await;
    for _ in 0..10 {
        assert_eq!(rig.get("example.com").await, "200 2");
    }
    rig.members(with_leader("s", &addresses, one.address)).await;
    for _ in 0..10 {
        assert_eq!(rig.get("example.com").await, "200 1");
    }
    rig.members(members("s", &addresses)).await;
    assert_eq!(rig.get("example.com").await, "503 Service Unavailable\n");
}

#[tokio::test]
async fn a_changed_route_holds_for_the_next_request_and_ends_no_other() {
    let one = Backend::scripted(async |mut backend| {
        backend.head_of_request().await;
        backend.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n").await;
        backend.is_closed().await;
    })
    .await;
    let two = Backend::named("2").await;
    let services = vec![with_leader("s", &[one.address], one.address)];
    let rig = Rig::start(vec![route("example.com", "s")], services).await;
    let mut open = rig.client().await;
    open.send("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n").await;
    open.head().await;
    rig.members(with_leader("s", &[one.address, two.address], two.address)).await;
    rig.set(Route { leader: true, sticky: true, ..route("example.com", "s") }).await;
    let (response, set) = round_trip(&rig, "").await;
    assert_eq!((response.text().as_str(), set.is_some()), ("2", true));
    rig.set(Route { leader: true, ..route("example.com", "s") }).await;
    assert_eq!(round_trip(&rig, "").await.1, None);
    assert_eq!(open.bytes(4).await, b"1\r\nx", "the open response goes on");
    eventually(1, async || one.connections()).await;
}
