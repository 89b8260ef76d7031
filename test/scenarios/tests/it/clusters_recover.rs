//! A bootstrapped cluster of three hosts recovers from power cuts and partitions without an operator.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use flynn_harness::{ClusterOptions, repeats};
use flynn_scenarios::{CHANGE_TIMEOUT, Load, Platform, WriteLog, seeded_rng, server, under_load_via, while_writing};
use flynn_types::controller::App;
use http::Method;
use rand::seq::SliceRandom as _;
use serde_json::Value;

/// Maximum time without acknowledged writes after a host is lost. It is usually 10 s, or 30 s if that host also led
/// discoverd, whose new leader gives every instance 20 s to send a heartbeat. A busy machine takes several times as
/// long for the rest; the test prints the actual time.
const WRITE_OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the cluster may take to converge after the host returns.
const RETURN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long it may take after all hosts lost power.
const COLD_START_TIMEOUT: Duration = Duration::from_secs(240);
/// Allowed share of failed requests while a host is lost.
const MAX_FAILURES_PER_THOUSAND: usize = 1;
/// Size of each host's disk, which loses unsynced writes in a power cut.
const DISK_BYTES: u64 = 4 << 30;

/// Three hosts, and an app that serves `one` from each of them.
fn three_hosts() -> (Platform, App) {
    let platform = Platform::up(ClusterOptions { hosts: 3, disk_bytes: Some(DISK_BYTES), ..ClusterOptions::default() });
    let platform = platform.unwrap();
    let app = platform.create_app("shop").unwrap();
    let release = platform.release(&app, &server("one")).unwrap();
    platform.set_release(&app, &release).unwrap();
    platform.scale(&app, &release, "web", 3).unwrap();
    for host in 0..3 {
        platform.use_router_of(host);
        platform.wait_for_response("shop", "one", CHANGE_TIMEOUT).unwrap();
    }
    platform.wait_until_converged(CHANGE_TIMEOUT).unwrap();
    (platform, app)
}

/// Runs `work` while sending app requests and API writes through the other hosts.
#[expect(clippy::print_stderr, reason = "the figures are a result")]
fn with_traffic(
    platform: &Platform,
    app: &App,
    lost: usize,
    what: &str,
    work: impl FnOnce(&flynn_scenarios::ApiWriter<'_>) + Send,
) {
    let others: Vec<usize> = (0..3).filter(|host| *host != lost).collect();
    platform.use_router_of(others[0]);
    let (((), written), load): (((), WriteLog), Load) =
        under_load_via(platform, &others, &app.name, || while_writing(platform, app, &others, work));
    eprintln!(
        "{what}: {} writes, none for {:.1?} at most; {} requests, {} failed within {:.1?}",
        written.acknowledged.len(),
        written.longest_pause,
        load.succeeded,
        load.failed.len(),
        load.outage()
    );
    assert_eq!(written.lost(platform, app).unwrap(), [0; 0], "{what}: acknowledged writes are lost");
    assert!(written.longest_pause < WRITE_OUTAGE_TIMEOUT, "{what}: no write for {:?}", written.longest_pause);
    let allowed = (load.succeeded * MAX_FAILURES_PER_THOUSAND).div_ceil(1000);
    assert!(load.failed.len() <= allowed, "{what}: {:?}", &load.failed[..load.failed.len().min(5)]);
}

#[test]
#[expect(clippy::print_stderr, reason = "the recovery times are a result")]
fn all_hosts_without_power_come_back_in_any_order_at_other_addresses_with_all_apps_and_data() {
    let mut random = seeded_rng("clusters_recover");
    let (platform, app) = three_hosts();
    for round in 1..=repeats().div_ceil(10) {
        let ((), written) = while_writing(&platform, &app, &[0, 1, 2], |writer| {
            writer.wait_for_new_write(CHANGE_TIMEOUT).unwrap();
            std::thread::scope(|scope| {
                platform.cluster.hosts().for_each(|host| {
                    scope.spawn(move || host.lose_power().unwrap());
                });
            });
        });
        let last = u8::try_from(50 + 10 * (round % 20)).unwrap();
        platform.cluster.change_addresses(&[0, 1, 2].map(|host| Ipv4Addr::new(10, 99, 0, last + host))).unwrap();
        let mut order = [0, 1, 2];
        order.shuffle(&mut random);
        let started_at = Instant::now();
        platform.cluster.start_in_order(&order).unwrap();
        let left = || COLD_START_TIMEOUT.saturating_sub(started_at.elapsed());
        let fails = |err: anyhow::Error| panic!("{err:#}\n{}", platform.cluster.logs());
        platform.wait_for_response("shop", "one", left()).unwrap_or_else(fails);
        let first_response = started_at.elapsed();
        platform.wait_until_converged(left()).unwrap_or_else(fails);
        eprintln!(
            "round {round} {order:?}: the app answers after {first_response:.1?}, all is whole after {:.1?}",
            started_at.elapsed()
        );
        assert_eq!(written.lost(&platform, &app).unwrap(), [0; 0], "acknowledged writes are lost");
    }
}

/// Runs psql on a host against one database peer, as the platform's user.
struct Psql<'a> {
    platform: &'a Platform,
    host: usize,
    peer: String,
    password: String,
}

impl<'a> Psql<'a> {
    /// On the primary's host.
    fn new(platform: &'a Platform) -> Self {
        let release = platform.call(Method::GET, "/apps/postgres/release", Value::Null).unwrap();
        let password = release["env"]["PGPASSWORD"].as_str().unwrap().to_owned();
        let primary = platform.database().unwrap().primary.unwrap();
        let peer = primary.host_port().unwrap().0.to_owned();
        Self { platform, host: platform.host_of(&primary), peer, password }
    }

    /// Returns the statement's output if it succeeds within two seconds.
    fn query(&self, statement: &str) -> Option<String> {
        let at = format!("host={} user=flynn password={} dbname=postgres connect_timeout=2", self.peer, self.password);
        let host = self.platform.cluster.host(self.host);
        // Killed, not interrupted: that would cancel the commit's wait for the sync.
        host.output(["timeout", "--signal=KILL", "2", "psql", "-qAtX", &at, "-c", statement]).ok()
    }
}

/// Clients keep writing on both sides of the partition.
#[test]
fn a_partitioned_primary_loses_no_acknowledged_write_and_rejoins() {
    let (platform, app) = three_hosts();
    Psql::new(&platform).query("CREATE TABLE probe (n bigint)").unwrap();
    for round in 0..repeats().div_ceil(10) {
        let old = Psql::new(&platform);
        let host = platform.cluster.host(old.host);
        let what = format!("round {round}, {} is cut off", host.id());
        let first = round * 1_000_000;
        old.query(&format!("INSERT INTO probe VALUES ({first})"))
            .expect("it takes writes as long as it hears its sync");
        let mut acknowledged: Vec<usize> = Vec::new();
        with_traffic(&platform, &app, old.host, &what, |writer| {
            let healed = AtomicBool::new(false);
            std::thread::scope(|scope| {
                let inside = scope.spawn(|| {
                    let numbers = (first..).skip(1).take_while(|_| !healed.load(Ordering::Relaxed));
                    numbers.filter(|n| old.query(&format!("INSERT INTO probe VALUES ({n})")).is_some()).collect()
                });
                host.cut().unwrap();
                let replaced = writer.wait_for_new_write(WRITE_OUTAGE_TIMEOUT);
                host.heal().unwrap();
                let converged = platform.wait_until_converged(RETURN_TIMEOUT);
                healed.store(true, Ordering::Relaxed);
                acknowledged = inside.join().unwrap();
                replaced.and(converged).unwrap_or_else(|err| panic!("{err:#}\n{}", platform.cluster.logs()));
            });
        });
        assert_ne!(Psql::new(&platform).host, old.host, "another one leads");
        let stored = Psql::new(&platform).query("SELECT n FROM probe").unwrap();
        let stored: Vec<usize> = stored.lines().map(|line| line.parse().unwrap()).collect();
        acknowledged.push(first);
        acknowledged.retain(|n| !stored.contains(n));
        assert_eq!(acknowledged, [0; 0], "{what}: acknowledged by the old primary, and lost");
    }
}

mod slow {
    use super::*;

    /// Each round cuts the power of the current primary's host. The last host stays down: its jobs move to the others,
    /// except for the database peer, whose data is there.
    #[test]
    #[expect(clippy::print_stderr, reason = "the recovery times are a result")]
    fn the_cluster_converges_after_losing_each_host_whether_or_not_it_returns() {
        let (platform, app) = three_hosts();
        crate::users_push_code::a_build_loses_its_host(&platform);
        platform.wait_until_converged(RETURN_TIMEOUT).unwrap();
        let rounds = 3 * repeats().div_ceil(10);
        for round in 1..=rounds {
            let lost = platform.host_of(&platform.database().unwrap().primary.unwrap());
            let host = platform.cluster.host(lost);
            let what = format!("turn {round}, {}", host.id());
            with_traffic(&platform, &app, lost, &what, |writer| {
                let fails = |err: anyhow::Error| panic!("{what}: {err:#}\n{}", platform.cluster.logs());
                writer.wait_for_new_write(CHANGE_TIMEOUT).unwrap_or_else(fails);
                host.lose_power().unwrap();
                writer.wait_for_new_write(WRITE_OUTAGE_TIMEOUT).unwrap_or_else(fails);
                let started_at = Instant::now();
                if round < rounds {
                    host.start().unwrap();
                }
                platform.wait_until_converged(RETURN_TIMEOUT).unwrap_or_else(fails);
                eprintln!("{what}: whole after {:.1?}", started_at.elapsed());
            });
        }
    }
}
