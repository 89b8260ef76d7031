//! Holds the requests of sleeping apps, and reports them to schedulers.

use std::sync::Arc;
use std::time::Duration;

use flynn_router::source::Change;
use flynn_router::{Limits, Settings};
use flynn_router_snapshot::{Demand, Item};
use flynn_types::router::Route;
use flynn_types::scaling::{DemandRule, ServedPolicy};
use futures_util::StreamExt as _;

use crate::backend::Backend;
use crate::client::Client;
use crate::events::{Subscriber, draining};
use crate::rig::{ClosedPort, Rig, members, settings, within};
use crate::upgrades::{UPGRADE, uppercase_echo};

const HOST: &str = "example.com";
const POST: &str = "POST / HTTP/1.1\r\nHost: example.com\r\nContent-Length: 5\r\n\r\norder";

async fn let_sleep(rig: &Rig) -> Subscriber {
    let rule = DemandRule { sleeps: true, ignore: vec!["/health".into(), "uptimerobot".into()] };
    let policy = ServedPolicy { demand: Some(rule), ..ServedPolicy::default() };
    rig.apply(Change::Policies(Arc::new([(draining(HOST, "s").id, policy)].into()))).await;
    Subscriber::new(rig, "&demand=true").await
}

async fn sleeping(limits: Limits) -> (Rig, Subscriber) {
    let rig = Rig::with(Settings { limits, ..settings() }, vec![draining(HOST, "s")], vec![members("s", &[])]).await;
    let scheduler = let_sleep(&rig).await;
    (rig, scheduler)
}

async fn report_where(scheduler: &mut Subscriber, holds: impl Fn(&Demand) -> bool) {
    within(async { while !matches!(scheduler.next_item().await, Item::Demand(demand) if holds(&demand)) {} }).await;
}

fn is_waiting(demand: &Demand) -> bool {
    demand.active.get("s").is_some_and(|load| load.is_waiting)
}

async fn post(rig: &Rig) -> Client {
    let mut client = rig.client().await;
    client.send(POST).await;
    client
}

#[tokio::test]
async fn visitors_wait_for_the_first_job_as_far_as_the_queue_has_room() {
    let (rig, mut scheduler) = sleeping(Limits { held_requests: 30, ..Limits::default() }).await;
    let mut visitors = Vec::new();
    for _ in 0..30 {
        visitors.push(post(&rig).await);
    }
    report_where(&mut scheduler, |demand| demand.active.get("s").is_some_and(|load| load.in_flight > 29.5)).await;
    report_where(&mut Subscriber::new(&rig, "&demand=true").await, is_waiting).await;
    assert_eq!(post(&rig).await.response(false).await.status, 503);

    let job = Backend::named("awake").await;
    rig.members(members("s", &[job.address])).await;

    for mut visitor in visitors {
        assert_eq!(visitor.response(false).await.text(), "awake");
    }
    assert_eq!(job.received().len(), 30);
    report_where(&mut scheduler, |demand| demand.active.is_empty()).await;
}

#[tokio::test]
async fn a_visitor_who_meets_a_job_that_has_just_ended_waits_for_the_next_one() {
    let (rig, mut scheduler) = sleeping(Limits::default()).await;
    let ended = ClosedPort::new();
    rig.members(members("s", &[ended.address()])).await;
    let mut visitor = post(&rig).await;
    report_where(&mut scheduler, is_waiting).await;

    let job = Backend::named("next").await;
    rig.members(members("s", &[job.address])).await;

    assert_eq!(visitor.response(false).await.text(), "next");
}

#[tokio::test]
async fn a_monitor_does_not_wake_the_app_but_learns_when_it_cannot_wake() {
    let (rig, _) = sleeping(Limits { wake: Duration::from_millis(100), ..Limits::default() }).await;
    let by_agent =
        "GET / HTTP/1.1\r\nHost: example.com\r\nUser-Agent: Mozilla/5.0+(compatible; UptimeRobot/2.0)\r\n\r\n";
    let mut monitor = rig.client().await;
    assert_eq!(monitor.round_trip(by_agent).await.text(), "asleep\n");
    assert_eq!(monitor.get(HOST, "/health?full").await.status, 200);

    assert_eq!(rig.client().await.get(HOST, "/healthy-food").await.status, 503);

    // A job that starts and crashes is no recovery.
    let crashed = ClosedPort::new();
    rig.members(members("s", &[crashed.address()])).await;
    rig.members(members("s", &[])).await;
    assert_eq!(monitor.round_trip(by_agent).await.status, 503);

    let job = Backend::named("repaired").await;
    rig.members(members("s", &[job.address])).await;
    assert_eq!(rig.client().await.round_trip(by_agent).await.text(), "repaired");
    rig.members(members("s", &[])).await;
    assert_eq!(rig.client().await.round_trip(by_agent).await.text(), "asleep\n");
}

#[tokio::test]
async fn a_quiet_websocket_counts_even_if_it_is_older_than_the_setting() {
    let job = uppercase_echo().await;
    let rig = Rig::start(vec![draining(HOST, "s")], vec![members("s", &[job.address])]).await;

    for _ in ["before the setting", "after it"] {
        let mut socket = rig.client().await;
        socket.send(UPGRADE).await;
        assert_eq!(socket.head().await.status, 101);
        let mut scheduler = let_sleep(&rig).await;
        report_where(&mut scheduler, |demand| demand.measured.is_none() && demand.active.contains_key("s")).await;

        drop(socket);
        report_where(&mut scheduler, |demand| demand.active.is_empty()).await;
    }
}

#[tokio::test]
async fn a_service_may_sleep_only_while_all_its_routes_hold_and_drain() {
    let (rig, mut scheduler) = sleeping(Limits::default()).await;
    report_where(&mut scheduler, |demand| demand.measured == Some([("s".to_owned(), true)].into())).await;

    rig.set(Route { drain_backends: false, ..draining("other.example.com", "s") }).await;

    report_where(&mut scheduler, |demand| demand.measured == Some([("s".to_owned(), false)].into())).await;
}

#[tokio::test]
async fn a_visitor_of_a_replaced_router_process_wakes_the_app_through_its_successor() {
    let (old, _) = sleeping(Limits::default()).await;
    let predecessor = Arc::default();
    let new = Rig::replacing(&predecessor, vec![draining(HOST, "s")], vec![members("s", &[])]).await;
    let mut scheduler = let_sleep(&new).await;
    let forwarding = old.serving.drained().for_each(async |notice| predecessor.mark_released(notice));

    let _visitor = post(&old).await;

    tokio::select! {
        () = forwarding => panic!("the notices have ended"),
        () = report_where(&mut scheduler, |demand| demand.active.contains_key("s")) => {}
    }
}
