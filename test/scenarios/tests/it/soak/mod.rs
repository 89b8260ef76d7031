//! A cluster of three hosts lives for an hour on links with delay and loss. `script/test-soak` runs it.
//!
//! The app `shop` keeps writing to PostgreSQL, MySQL and Redis, and the app `site` has a job for every minute. Each round has one
//! task of a team and one fault, and ends with a sample of what the cluster uses. `test/cases/soak` has the commands.

mod growth;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::ensure;
use flynn_harness::{ClusterOptions, NetworkOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, DatabaseApp, Fault, Platform, User, under_load, while_writing};
use flynn_test_support::checkout;
use flynn_types::controller::{RunState, ScheduledRun};

use self::growth::{Sample, Series};

const FULL_MINUTES: u64 = 60;
const ROUND_TRIP_DURATION: Duration = Duration::from_millis(20);
const LOSS_PERCENT: u8 = 1;
/// The pause between two requests of a client. Three hosts with their databases leave little of two cores.
const CLIENT_DELAY: Duration = Duration::from_millis(500);
/// Long enough for the next time of the schedule, and for its job.
const NEXT_RUN_TIMEOUT: Duration = Duration::from_secs(180);
/// A host is away for about a quarter of the time, and would have got a third of the runs.
const MAX_UNSUCCESSFUL_RUNS_PERCENT: usize = 15;

const TASKS: [&str; 3] = ["deploy", "preview", "back_up"];
const FAULTS: [Fault; 3] = [Fault::Partition, Fault::PowerCut, Fault::Drain];
/// After so many rounds, each fault has followed each task.
const MIN_ROUNDS: usize = TASKS.len() * FAULTS.len();
/// With fewer samples, a fault that falls into only one half of them looks like growth.
const MIN_SAMPLES: usize = 2 * MIN_ROUNDS;

struct Soak<'a> {
    platform: &'a Platform,
    user: &'a User<'a>,
    shop: DatabaseApp<'a>,
}

impl Soak<'_> {
    fn step(&self, step: &str) -> anyhow::Result<String> {
        self.user.run_step(&self.platform.cluster.dir(), "test/cases/soak/steps", step)
    }

    fn do_task(&self, task: &str, round: usize) -> anyhow::Result<()> {
        let (result, load) = under_load(self.platform, "site", || self.step(&format!("{task} {round}")));
        result?;
        ensure!(load.succeeded > 0 && load.failed.is_empty(), "{load:?}");
        Ok(())
    }

    /// Prefers the host of a primary. The first host is only ever cut off, so that its processes have time to show a leak.
    fn choose_host(&self, fault: Fault, round: usize) -> anyhow::Result<usize> {
        let mut primaries = vec!["postgres"];
        primaries.extend(self.shop.instances.values().map(String::as_str));
        let host = self.platform.host_of_primary(primaries[round % primaries.len()])?;

        let is_allowed = host != 0 || matches!(fault, Fault::Partition);
        Ok(if is_allowed { host } else { 1 + round % 2 })
    }

    #[expect(clippy::print_stderr, reason = "the pauses are a result")]
    fn strike(&self, fault: Fault, round: usize) -> anyhow::Result<()> {
        let host = self.choose_host(fault, round)?;
        let pauses = self.shop.strike_host(fault, host);
        self.shop.wait_until_whole()?;
        eprintln!("host {host}: {:.1?}", pauses?);

        // The job on the struck host was left out so far. After a partition, it still knows what it has written.
        self.shop.check_writes_across(|| Ok(())).map(drop)
    }

    /// Returns the sample of each round.
    fn live_for(&self, duration: Duration, failures: &mut Failures) -> Vec<Sample> {
        let ends_at = Instant::now() + duration;
        let mut samples = Vec::new();
        for round in (1..).take_while(|round| *round <= MIN_ROUNDS || Instant::now() < ends_at) {
            let task = TASKS[round % TASKS.len()];
            let fault = FAULTS[(round + round / TASKS.len()) % FAULTS.len()];
            failures.check(&format!("{round}. {task}"), || self.do_task(task, round));
            failures.check(&format!("{round}. {fault:?}"), || self.strike(fault, round));
            samples.extend(failures.check(&format!("{round}. sample"), || self.sample()));
        }
        samples
    }

    fn sample(&self) -> anyhow::Result<Sample> {
        let program = checkout::path("test/cases/soak/usage").display().to_string();
        let mut text = self.step("count_rows")?;
        for host in self.platform.cluster.hosts() {
            text += &host.output([&program, &host.id(), &host.dir().display().to_string()])?;
        }
        Sample::parse(&text)
    }

    /// A run may fail with its host, but no time may have two runs or none.
    fn check_schedule(&self) -> anyhow::Result<()> {
        let runs = wait_until(NEXT_RUN_TIMEOUT, "the newest run has succeeded", || {
            let runs: Vec<ScheduledRun> = serde_json::from_str(&self.shop.run("flynn -a site cron history --json")?)?;
            ensure!(runs.first().is_some_and(|run| run.state == RunState::Succeeded), "{runs:?}");
            Ok(runs)
        })?;

        let times: Vec<_> = runs.iter().filter_map(|run| Some(run.due_at.0?.timestamp())).collect();
        let gaps: BTreeSet<_> = times.windows(2).map(|pair| pair[0] - pair[1]).collect();
        ensure!(gaps == BTreeSet::from([60]), "{runs:?}");

        let unsuccessful: Vec<_> = runs.iter().filter(|run| run.state != RunState::Succeeded).collect();
        ensure!(unsuccessful.len() * 100 <= runs.len() * MAX_UNSUCCESSFUL_RUNS_PERCENT, "{unsuccessful:?}");
        Ok(())
    }
}

/// The failures of a run. It goes on after each of them, so that one hour shows them all.
#[derive(Default)]
struct Failures(Vec<String>);

impl Failures {
    #[expect(clippy::print_stderr, reason = "the run takes an hour, and shows its progress")]
    fn check<T>(&mut self, what: &str, work: impl FnOnce() -> anyhow::Result<T>) -> Option<T> {
        let started_at = Instant::now();
        let result = work();
        eprintln!("{what}: {:.0?}", started_at.elapsed());

        if let Err(err) = &result {
            eprintln!("FAILED: {err:#}");
            self.0.push(format!("{what}: {err:#}"));
        }
        result.ok()
    }
}

fn distant_hosts() -> Platform {
    let network = NetworkOptions { round_trip: ROUND_TRIP_DURATION, ..NetworkOptions::default() };
    let options = ClusterOptions { hosts: 3, network, ..ClusterOptions::with_empty_disk() };
    let mut platform = Platform::hosts_with_engines(options, DatabaseApp::IMAGES).unwrap();
    platform.client_delay = CLIENT_DELAY;
    platform.cluster.drop_packets(LOSS_PERCENT).unwrap();
    platform.bootstrap().unwrap();
    platform
}

mod long {
    use super::*;

    #[test]
    #[expect(clippy::print_stderr, reason = "the amounts are a result")]
    fn a_cluster_that_is_used_and_struck_for_an_hour_loses_no_write_and_stops_growing() {
        let minutes = std::env::var("FLYNN_TEST_MINUTES").map_or(FULL_MINUTES, |text| text.parse().unwrap());
        let platform = distant_hosts();
        let user = User::at(&platform).unwrap();

        let first = platform.cluster.host(0);
        let listen = format!("--listen={}", first.ip());
        let folder = format!("--base-path={}", platform.cluster.dir().display());
        let arguments = ["daemon", "--export-all", &listen, &folder];
        let _git = first.start_program("git", "/usr/bin/git".as_ref(), &arguments, &BTreeMap::new()).unwrap();

        let soak = Soak { platform: &platform, user: &user, shop: DatabaseApp::start(&platform, &user).unwrap() };
        soak.step("set_up").unwrap();

        let notes = platform.create_app("notes").unwrap();
        let mut failures = Failures::default();
        let (samples, writes) = while_writing(&platform, &notes, &[1, 2, 0], |writer| {
            let samples = soak.live_for(Duration::from_mins(minutes), &mut failures);
            failures.check("the platform takes writes", || writer.wait_for_new_write(CHANGE_TIMEOUT));
            samples
        });
        eprintln!(
            "the platform took {} writes; longest pause: {:.1?}",
            writes.acknowledged.len(),
            writes.longest_pause
        );
        failures.check("the schedule", || soak.check_schedule());

        let all_series = Series::of(&samples);
        for series in &all_series {
            eprintln!("{series}");
            if samples.len() >= MIN_SAMPLES && series.is_growing() {
                failures.0.push(format!("still growing: {series}"));
            }
        }
        assert!(minutes < FULL_MINUTES || samples.len() >= MIN_SAMPLES, "too few rounds to judge growth");
        assert_eq!(writes.lost(&platform, &notes).unwrap(), [0_u64; 0]);
        assert!(all_series.iter().any(|series| series.is_of("host1: flynn-host daemon")), "the daemon has restarted");
        assert!(failures.0.is_empty(), "{}", failures.0.join("\n"));
        platform.cluster.down().unwrap();
    }
}
