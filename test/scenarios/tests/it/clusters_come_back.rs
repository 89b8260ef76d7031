//! Three hosts with everything on them, of which one or all lose their power or hear nobody. Nobody types a command.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use flynn_harness::{ClusterOptions, repeats};
use flynn_scenarios::{CHANGE_TIMEOUT, Load, Platform, Written, seeded, server, under_load_by, while_writing};
use flynn_types::controller::App;
use http::Method;
use rand::seq::SliceRandom as _;
use serde_json::Value;

/// Longest without acknowledged writes when a host is lost. It is 10 s as a rule, and 30 when discovery was led from there,
/// too: its new leader first gives every instance 20 s to be heard. A busy machine takes several times as long for the
/// rest; what it was is printed.
const WRITE_OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Longest until everything is as it was, after the host's return.
const RETURN_TIMEOUT: Duration = Duration::from_secs(120);
/// The same after all hosts were without power.
const COLD_START_TIMEOUT: Duration = Duration::from_secs(240);
/// Of a thousand requests to an app, this many may fail while a host is lost.
const FAILURES: usize = 1;
/// Size of each host's own disk, which loses with power what was not synced.
const DISK: u64 = 4 << 30;

/// Three hosts, and an app that answers `one` from each of them.
fn three_hosts() -> (Platform, App) {
    let platform = Platform::up(ClusterOptions { hosts: 3, disk_bytes: Some(DISK), ..ClusterOptions::default() });
    let platform = platform.unwrap();
    let app = platform.create_app("shop").unwrap();
    let release = platform.release(&app, &server("one")).unwrap();
    platform.set_release(&app, &release).unwrap();
    platform.scale(&app, &release, "web", 3).unwrap();
    for host in 0..3 {
        platform.enter_by(host);
        platform.wait_answer("shop", "one", CHANGE_TIMEOUT).unwrap();
    }
    platform.wait_whole(CHANGE_TIMEOUT).unwrap();
    (platform, app)
}

/// Does `work` while the app is asked through the other hosts, and the API is written to.
#[expect(clippy::print_stderr, reason = "the figures are a result")]
fn disturbed(
    platform: &Platform,
    app: &App,
    lost: usize,
    what: &str,
    work: impl FnOnce(&flynn_scenarios::Writer<'_>) + Send,
) {
    let others: Vec<usize> = (0..3).filter(|host| *host != lost).collect();
    platform.enter_by(others[0]);
    let (((), written), load): (((), Written), Load) =
        under_load_by(platform, &others, &app.name, || while_writing(platform, app, &others, work));
    eprintln!(
        "{what}: {} writes, none for {:.1?} at most; {} requests, {} failed within {:.1?}",
        written.acknowledged.len(),
        written.longest_pause,
        load.answered,
        load.failed.len(),
        load.outage()
    );
    assert_eq!(written.lost(platform, app).unwrap(), [0; 0], "{what}: acknowledged writes are lost");
    assert!(written.longest_pause < WRITE_OUTAGE_TIMEOUT, "{what}: no write for {:?}", written.longest_pause);
    let allowed = (load.answered * FAILURES).div_ceil(1000);
    assert!(load.failed.len() <= allowed, "{what}: {:?}", &load.failed[..load.failed.len().min(5)]);
}

/// The primary's first, then that of who took over, whose place the third one takes. The last one stays away: what ran
/// there runs on the others, but for the database's peer, whose data is there.
#[test]
#[expect(clippy::print_stderr, reason = "the recovery times are a result")]
fn each_host_in_turn_loses_its_power_and_all_is_whole_when_it_is_back_and_when_it_never_is() {
    let (platform, app) = three_hosts();
    crate::people_push_code::a_build_loses_its_host(&platform);
    platform.wait_whole(RETURN_TIMEOUT).unwrap();
    let turns = 3 * repeats().div_ceil(10);
    for turn in 1..=turns {
        let lost = platform.host_of(&platform.database().unwrap().primary.unwrap());
        let host = platform.cluster.host(lost);
        let what = format!("turn {turn}, {}", host.id());
        disturbed(&platform, &app, lost, &what, |writer| {
            let fails = |err: anyhow::Error| panic!("{what}: {err:#}\n{}", platform.cluster.logs());
            writer.wait_more(CHANGE_TIMEOUT).unwrap_or_else(fails);
            host.lose_power().unwrap();
            writer.wait_more(WRITE_OUTAGE_TIMEOUT).unwrap_or_else(fails);
            let begin = Instant::now();
            if turn < turns {
                host.start().unwrap();
            }
            platform.wait_whole(RETURN_TIMEOUT).unwrap_or_else(fails);
            eprintln!("{what}: whole after {:.1?}", begin.elapsed());
        });
    }
}

#[test]
#[expect(clippy::print_stderr, reason = "the recovery times are a result")]
fn all_hosts_without_power_come_back_in_any_order_at_other_addresses_with_all_apps_and_data() {
    let mut random = seeded("clusters_come_back");
    let (platform, app) = three_hosts();
    for round in 1..=repeats().div_ceil(10) {
        let ((), written) = while_writing(&platform, &app, &[0, 1, 2], |writer| {
            writer.wait_more(CHANGE_TIMEOUT).unwrap();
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
        let begin = Instant::now();
        platform.cluster.start_in_order(&order).unwrap();
        let left = || COLD_START_TIMEOUT.saturating_sub(begin.elapsed());
        let fails = |err: anyhow::Error| panic!("{err:#}\n{}", platform.cluster.logs());
        platform.wait_answer("shop", "one", left()).unwrap_or_else(fails);
        let answered = begin.elapsed();
        platform.wait_whole(left()).unwrap_or_else(fails);
        eprintln!(
            "round {round} {order:?}: the app answers after {answered:.1?}, all is whole after {:.1?}",
            begin.elapsed()
        );
        assert_eq!(written.lost(&platform, &app).unwrap(), [0; 0], "acknowledged writes are lost");
    }
}

/// PostgreSQL's own client on a host, as the platform's user at a peer of the database.
struct Client<'a> {
    platform: &'a Platform,
    host: usize,
    peer: String,
    password: String,
}

impl<'a> Client<'a> {
    /// On the primary's host.
    fn new(platform: &'a Platform) -> Self {
        let release = platform.call(Method::GET, "/apps/postgres/release", Value::Null).unwrap();
        let password = release["env"]["PGPASSWORD"].as_str().unwrap().to_owned();
        let primary = platform.database().unwrap().primary.unwrap();
        let peer = primary.host_port().unwrap().0.to_owned();
        Self { platform, host: platform.host_of(&primary), peer, password }
    }

    /// What the statement gives, if there is an answer within two seconds.
    fn ask(&self, statement: &str) -> Option<String> {
        let at = format!("host={} user=flynn password={} dbname=postgres connect_timeout=2", self.peer, self.password);
        let host = self.platform.cluster.host(self.host);
        // Killed, not interrupted: that would cancel the commit's wait for the sync.
        host.output(["timeout", "--signal=KILL", "2", "psql", "-qAtX", &at, "-c", statement]).ok()
    }
}

/// On both sides somebody goes on writing.
#[test]
fn a_primary_that_hears_nobody_acknowledges_nothing_that_is_lost_and_joins_again_when_it_does() {
    let (platform, app) = three_hosts();
    Client::new(&platform).ask("CREATE TABLE probe (n bigint)").unwrap();
    for round in 0..repeats().div_ceil(10) {
        let old = Client::new(&platform);
        let host = platform.cluster.host(old.host);
        let what = format!("round {round}, {} is cut off", host.id());
        let first = round * 1_000_000;
        old.ask(&format!("INSERT INTO probe VALUES ({first})")).expect("it takes writes as long as it hears its sync");
        let mut acknowledged: Vec<usize> = Vec::new();
        disturbed(&platform, &app, old.host, &what, |writer| {
            let healed = AtomicBool::new(false);
            std::thread::scope(|scope| {
                let inside = scope.spawn(|| {
                    let numbers = (first..).skip(1).take_while(|_| !healed.load(Ordering::Relaxed));
                    numbers.filter(|n| old.ask(&format!("INSERT INTO probe VALUES ({n})")).is_some()).collect()
                });
                host.cut().unwrap();
                let replaced = writer.wait_more(WRITE_OUTAGE_TIMEOUT);
                host.heal().unwrap();
                let whole = platform.wait_whole(RETURN_TIMEOUT);
                healed.store(true, Ordering::Relaxed);
                acknowledged = inside.join().unwrap();
                replaced.and(whole).unwrap_or_else(|err| panic!("{err:#}\n{}", platform.cluster.logs()));
            });
        });
        assert_ne!(Client::new(&platform).host, old.host, "another one leads");
        let there = Client::new(&platform).ask("SELECT n FROM probe").unwrap();
        let there: Vec<usize> = there.lines().map(|line| line.parse().unwrap()).collect();
        acknowledged.push(first);
        acknowledged.retain(|n| !there.contains(n));
        assert_eq!(acknowledged, [0; 0], "{what}: acknowledged by the old primary, and lost");
    }
}
