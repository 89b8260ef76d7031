//! Races sleep against requests, deployments, drains, lost hosts and lost schedulers.

mod site;

use flynn_router_snapshot::Demand;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::world::FormationKey;
use crate::{Action, Event};
use site::{IDLE_MS, SERVICE, Site, TICK_MS, shop};

#[test]
fn a_visitor_wakes_the_app_while_the_controller_is_down_and_a_websocket_keeps_it_awake() {
    let mut site = Site::asleep(1);
    site.cluster.controller.down = true;

    site.request(0, 10 * IDLE_MS);
    site.run(11 * IDLE_MS);
    assert_eq!((site.jobs(), site.answered), ((2, 1), 1));

    site.run(IDLE_MS);
    assert_eq!(site.jobs(), (0, 1));
}

#[test]
fn neither_new_schedulers_nor_fewer_jobs_nor_more_workers_wake_the_app() {
    let mut site = Site::asleep(1);
    site.cluster.committed.clear();

    for counts in [("web", 1), ("worker", 2), ("worker", 1)] {
        site.kill_leader();
        site.run(1000);
        site.cluster.scale("shop", "r", &[counts]);
        site.run(1000);
    }

    assert!(
        !site.cluster.committed.iter().any(|action| matches!(action, Action::Create { kind, .. } if &**kind == "web"))
    );
    assert!(!is_scaling(&site));
}

#[test]
fn the_periodic_list_makes_no_new_copy_of_an_unchanged_release() {
    let mut site = Site::asleep(1);
    let formation = site.cluster.world().formation(&FormationKey::new("shop", "r")).unwrap();
    let release = std::sync::Arc::downgrade(&formation.spec.as_ref().unwrap().release);

    site.run(31_000);

    assert_eq!(release.strong_count(), 1);
}

#[test]
fn an_unreadable_formation_in_the_periodic_list_stops_no_job() {
    let mut site = Site::asleep(1);
    site.cluster.controller.down = true;

    let formations = serde_json::from_str(r#"[{"processes": 1}]"#).unwrap();
    site.publish(&Event::ActiveFormations { requested_at: site.cluster.now, formations });
    site.run(IDLE_MS);

    assert_eq!(site.jobs(), (0, 1));
}

#[test]
fn a_deployment_gets_jobs_for_as_long_as_it_watches_them() {
    let mut site = Site::asleep(1);

    // The old workers are slow to stop.
    site.release.push('+');
    site.cluster.put(shop(&site.release));
    site.cluster.scale("shop", "r", &[("web", 0)]);
    site.run(5 * IDLE_MS);
    assert_eq!(site.jobs(), (2, 1));

    site.cluster.scale("shop", "r", &[("worker", 0)]);
    site.run(IDLE_MS + 3000);
    assert_eq!(site.jobs(), (2, 1));

    site.run(IDLE_MS);
    assert_eq!(site.jobs(), (0, 1));
}

#[test]
fn the_app_is_awake_while_some_router_would_not_hold_its_traffic() {
    let router = || "third".to_owned();
    let of_earlier_version = Event::RouterSnapshot { router: router(), snapshot: Default::default() };
    let demand = Demand { measured: Some([(SERVICE.to_owned(), false)].into()), ..Demand::default() };
    for event in [of_earlier_version, Event::RouterDemand { router: router(), demand }] {
        let mut site = Site::asleep(1);

        site.publish(&event);
        site.run(5 * IDLE_MS);
        assert_eq!(site.jobs(), (2, 1));

        site.publish(&Event::RouterDown(router()));
        site.run(2 * IDLE_MS);
        assert_eq!(site.jobs(), (0, 1));
    }
}

#[test]
fn a_router_that_does_not_report_neither_wakes_the_app_nor_lets_it_fall_asleep() {
    let mut site = Site::asleep(1);
    site.publish(&Event::RouterSilent("third".into()));
    site.run(IDLE_MS);
    assert_eq!(site.jobs(), (0, 1));

    site.request(0, 10);
    site.run(5 * IDLE_MS);

    assert_eq!(site.jobs(), (2, 1));
    assert_eq!(site.cluster.world().sleepers.demands.in_flight().len(), 0, "the autoscaler gets no partial figure");
}

#[test]
fn a_visitor_is_answered_although_the_scheduler_dies_in_the_middle_of_stopping_the_jobs() {
    let mut site = Site::asleep(1);
    site.request(0, 10);
    site.cluster.mutation = Some(|_, actions| actions.retain(|action| !matches!(action, Action::Terminate { .. })));
    site.run(3 * IDLE_MS);
    assert_eq!(site.jobs(), (2, 1), "both jobs are deregistered, and still run");

    site.cluster.schedulers[0].alive = false;
    site.cluster.mutation = None;
    site.request(1, 10);
    site.run(500);
    site.kill_leader();
    site.run(3000);

    assert_eq!(site.answered, 2);
}

fn is_scaling(site: &Site) -> bool {
    site.cluster.controller.formations[&FormationKey::new("shop", &site.release)].pending_scale_request.is_some()
}

/// Starts the jobs of a new release, and then stops the old ones.
fn deploy(site: &mut Site) {
    let old = site.release.clone();
    site.release.push('+');
    site.cluster.put(shop(&site.release));

    let deadline = site.cluster.now + std::time::Duration::from_secs(120);
    while is_scaling(site) {
        assert!(site.cluster.now < deadline, "the deployment is stuck: {:?}", site.cluster.reasons());
        site.run(TICK_MS);
    }
    assert_ne!(site.jobs().0, 0, "a release goes live without having run");
    site.cluster.scale("shop", &old, &[("web", 0), ("worker", 0)]);
}

#[derive(Clone, Debug)]
enum Step {
    Request {
        router: usize,
        millis: u64,
    },
    Wait(u64),
    /// Until the scheduler has begun to stop the jobs, which is when races happen.
    WaitForStop,
    Deploy,
    Drain(bool),
    PowerCut,
    PowerOn,
    KillLeader,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..2_usize, 0..2000_u64).prop_map(|(router, millis)| Step::Request { router, millis }),
        4 => (0..300_u64).prop_map(Step::Wait),
        1 => (0..4 * IDLE_MS).prop_map(Step::Wait),
        4 => Just(Step::WaitForStop),
        1 => Just(Step::Deploy),
        1 => any::<bool>().prop_map(Step::Drain),
        1 => Just(Step::PowerCut),
        1 => Just(Step::PowerOn),
        1 => Just(Step::KillLeader),
    ]
}

fn take(site: &mut Site, step: &Step) {
    match *step {
        Step::Request { router, millis } => site.request(router, millis),
        Step::Wait(millis) => site.run(millis),
        Step::WaitForStop => {
            let before = site.cluster.deregistered.len();
            for _ in 0..4 * IDLE_MS / TICK_MS {
                if site.cluster.deregistered.len() == before {
                    site.run(TICK_MS);
                }
            }
        }
        Step::Deploy => deploy(site),
        Step::Drain(is_draining) => {
            site.cluster.host("host2").draining = is_draining;
            site.cluster.discovery("host2");
        }
        Step::PowerCut => {
            let now = site.cluster.now;
            let host = site.cluster.host("host1");
            (host.reachable, host.registered, host.uncertain) = (false, false, true);
            host.unreachable_since.get_or_insert(now);
            host.power_off();
            site.cluster.discovery("host1");
        }
        Step::PowerOn => {
            let host = site.cluster.host("host1");
            (host.reachable, host.registered, host.unreachable_since) = (true, true, None);
            site.cluster.discovery("host1");
            site.publish(&Event::HostStream("host1".parse().unwrap()));
        }
        Step::KillLeader => {
            // A scheduler runs for election only once it knows the cluster.
            if site.cluster.schedulers.last().is_some_and(|standby| standby.world.jobs().next().is_some()) {
                site.kill_leader();
            }
        }
    }
}

fn config() -> ProptestConfig {
    let mut config = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(1);
        config.cases = 64;
    }
    config
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn every_visitor_is_answered_and_the_app_falls_asleep_again(seed: u64, steps in prop::collection::vec(step(), 1..30)) {
        let mut site = Site::asleep(seed);

        steps.iter().for_each(|step| take(&mut site, step));
        site.run(70_000);

        prop_assert_eq!(site.answered, steps.iter().filter(|step| matches!(step, Step::Request { .. })).count());
        prop_assert_eq!(site.jobs(), (0, 1));
    }
}
