//! A bootstrapped cluster recovers from power cuts and killed processes.

use std::time::{Duration, Instant};

use flynn_harness::{ClusterOptions, repeats, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, block_on, seeded_rng, server, under_load};
use flynn_types::controller::{App, JobState, Release};
use flynn_types::host::{ActiveJob, metadata};
use http::Method;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use serde_json::{Value, json};

/// Timeout until everything is back after a power cut.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of a deployment during which a process is killed.
const DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(180);
/// Maximum outage after the router is killed.
const ROUTER_OUTAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Size of the host's disk, which loses unsynced writes in a power cut.
const DISK_BYTES: u64 = 6 << 30;

/// An app that serves `text` from this many jobs.
fn app(platform: &Platform, name: &str, text: &str, jobs: usize) -> (App, Release) {
    let app = platform.create_app(name).unwrap();
    let release = platform.release(&app, &server(text)).unwrap();
    platform.set_release(&app, &release).unwrap();
    platform.scale(&app, &release, "web", jobs).unwrap();
    platform.wait_for_response(name, text, CHANGE_TIMEOUT).unwrap();
    (app, release)
}

/// Writes numbers to the app's metadata until that does not work any more; returns the last that was acknowledged.
fn count(platform: &Platform, app: &App, from: u64) -> u64 {
    let mut acknowledged = from;
    loop {
        let body = json!({"meta": {"count": (acknowledged + 1).to_string()}});
        match platform.api(Method::POST, &format!("/apps/{}", app.id), Some(&body)) {
            Ok(response) if response.status.is_success() => acknowledged += 1,
            _ => return acknowledged,
        }
    }
}

fn stored_count(platform: &Platform, app: &App) -> Result<u64, String> {
    let found = platform.call(Method::GET, &format!("/apps/{}", app.id), Value::Null);
    let found = found.map_err(|err| format!("{err:#}"))?;
    found["meta"]["count"].as_str().unwrap_or("0").parse().map_err(|err| format!("{err}: {found}"))
}

/// The power fails at random moments during API writes, and unsynced data is lost. The host recovers without an
/// operator.
#[test]
#[expect(clippy::print_stderr, reason = "the recovery times are a result")]
fn a_node_without_power_comes_back_with_its_apps_and_all_that_was_acknowledged() {
    let mut random = seeded_rng("platforms_survive");

    // The host pulls its layers, because they must survive too.
    let options = ClusterOptions { disk_bytes: Some(DISK_BYTES), ..ClusterOptions::default() };
    let platform = Platform::on(flynn_scenarios::cluster(options).unwrap()).unwrap();
    platform.bootstrap().unwrap();

    let host = platform.cluster.host(0);
    let (app, release) = app(&platform, "shop", "one", 2);
    let mut acknowledged = 0;
    for round in 1..=repeats().div_ceil(5) {
        let moment = Duration::from_millis(random.random_range(0..3000));
        acknowledged = std::thread::scope(|scope| {
            let writer = scope.spawn(|| count(&platform, &app, acknowledged));
            std::thread::sleep(moment); // the moment is random, nothing is waited for
            host.lose_power().unwrap();
            writer.join().unwrap()
        });
        let started_at = Instant::now();
        host.start().unwrap();
        let left = || RECOVERY_TIMEOUT.saturating_sub(started_at.elapsed());
        platform
            .wait_for_response("shop", "one", left())
            .unwrap_or_else(|err| panic!("{err:#}\n{}", platform.cluster.logs()));
        let first_response = started_at.elapsed();
        platform.wait_until_healthy(left()).unwrap_or_else(|err| panic!("{err:#}\n{}", platform.cluster.logs()));
        wait_until(left(), "both jobs of the app are up", || {
            match platform.up_jobs(&app, &release).map_err(|err| format!("{err:#}"))? {
                2 => Ok(()),
                up => Err(format!("{up} are up")),
            }
        })
        .unwrap();
        eprintln!(
            "round {round}: the app answers after {first_response:?}, all is well after {:?}",
            started_at.elapsed()
        );
        let stored = stored_count(&platform, &app).unwrap();
        // The one whose response did not arrive may have been written.
        assert!(
            stored == acknowledged || stored == acknowledged + 1,
            "{acknowledged} were acknowledged, {stored} are there"
        );
        acknowledged = stored;
    }
}

fn is_live(state: Option<JobState>) -> bool {
    matches!(state, Some(JobState::Pending | JobState::Blocked | JobState::Starting | JobState::Up))
}

/// A process of the platform.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Victim {
    /// Any process in a job of this app and type.
    Job(&'static str, &'static str),
    Daemon,
}

const VICTIMS: [Victim; 9] = [
    Victim::Job("postgres", "postgres"),
    Victim::Job("postgres", "web"),
    Victim::Job("controller", "web"),
    Victim::Job("controller", "scheduler"),
    Victim::Job("controller", "worker"),
    Victim::Job("blobstore", "web"),
    Victim::Job("logaggregator", "app"),
    Victim::Job("router", "app"),
    Victim::Daemon,
];

/// All processes in a job's container but its process 1, whose id in the host is the first argument.
const PROCESSES: &str =
    "below() { for id in $(cat /proc/$1/task/*/children); do echo $id; below $id; done; }; below $1";

/// Kills the daemon, or a random process in a system job's container.
pub(crate) fn kill(platform: &Platform, victim: Victim, random: &mut StdRng) {
    let host = platform.cluster.host(0);
    let Victim::Job(app, kind) = victim else {
        host.kill_daemon().unwrap();
        host.start_daemon().unwrap();
        return;
    };
    let jobs = block_on(Node::of(host).api().jobs(true)).unwrap();
    let is = |job: &ActiveJob| job.job.meta(metadata::APP_NAME) == app && job.job.meta(metadata::TYPE) == kind;
    let init = jobs.values().filter(|job| is(job)).find_map(|job| job.pid).expect("one of them runs");
    let processes = host.output(["sh", "-c", PROCESSES, "sh", &init.to_string()]).unwrap();
    let process = processes.lines().choose(random).expect("a job runs a program");
    // It may have exited by itself.
    host.exec(["kill", "-9", process]).unwrap();
}

/// Kills each system process once, at a random moment of a deployment. The deployment finishes with a status, and the
/// app keeps serving.
#[test]
#[expect(clippy::print_stderr, reason = "the times are a result")]
fn any_process_of_the_platform_may_be_killed_in_the_middle_of_a_deployment() {
    let mut random = seeded_rng("platforms_survive");
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let (app, mut current) = app(&platform, "shop", "0", 2);
    for (number, victim) in VICTIMS.into_iter().enumerate() {
        let text = (number + 1).to_string();
        let next = platform.release(&app, &server(&text)).unwrap();
        let moment = Duration::from_millis(random.random_range(0..1500));
        let started_at = Instant::now();
        let (status, load) = under_load(&platform, "shop", || {
            let deployment = platform.start_deploy(&app, &next).unwrap();
            std::thread::sleep(moment); // the moment is random, nothing is waited for
            kill(&platform, victim, &mut random);
            platform.wait_until_deployed(&deployment, DEPLOYMENT_TIMEOUT)
        });
        let status =
            status.unwrap_or_else(|err| panic!("{victim:?} at {moment:?}: {err:#}\n{}", platform.cluster.logs()));
        eprintln!("{victim:?} at {moment:?}: {status} after {:?}, {} requests", started_at.elapsed(), load.succeeded);
        // There is only one router, so requests fail until it restarts.
        let outage = if matches!(victim, Victim::Job("router", _)) { ROUTER_OUTAGE_TIMEOUT } else { Duration::ZERO };
        let fine = load.failed.is_empty() || load.outage() < outage;
        assert!(fine, "{victim:?} at {moment:?}, for {:?}: {:?}", load.outage(), load.failed);
        if status == "complete" {
            current = next;
        }
        let up = |release: &Release| platform.up_jobs(&app, release).map_err(|err| format!("{err:#}"));
        wait_until(CHANGE_TIMEOUT, "the release that the deployment ended with runs, and no other", || {
            let jobs = platform.jobs(&app).map_err(|err| format!("{err:#}"))?;
            let others = jobs.iter().filter(|job| job.release_id != current.id && is_live(job.state)).count();
            match (up(&current)?, others) {
                (2, 0) => Ok(()),
                seen => Err(format!("{seen:?}")),
            }
        })
        .unwrap();
        platform
            .wait_until_healthy(RECOVERY_TIMEOUT)
            .unwrap_or_else(|err| panic!("{victim:?}: {err:#}\n{}", platform.cluster.logs()));
    }
}

/// Stops the scheduler, which restarts jobs, and the controller and database that it depends on.
#[test]
#[expect(clippy::print_stderr, reason = "the recovery time is a result")]
fn without_scheduler_controller_and_database_the_monitor_starts_all_three() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    app(&platform, "shop", "one", 2);
    let node = Node::of(platform.cluster.host(0));
    let ((), load) = under_load(&platform, "shop", || {
        // The scheduler first, which would start the others again.
        for (app, kind) in [("controller", "scheduler"), ("controller", "web"), ("postgres", "postgres")] {
            let jobs = block_on(node.api().jobs(true)).unwrap();
            let is = |job: &&ActiveJob| job.job.meta(metadata::APP_NAME) == app && job.job.meta(metadata::TYPE) == kind;
            for job in jobs.values().filter(is) {
                node.stop(&job.job.id).unwrap();
            }
        }
        let started_at = Instant::now();
        let response = platform.api(Method::GET, "/apps", None).map(|response| response.status);
        assert!(response.as_ref().map_or(true, |status| !status.is_success()), "the controller is gone: {response:?}");
        platform
            .wait_until_healthy(RECOVERY_TIMEOUT)
            .unwrap_or_else(|err| panic!("{err:#}\n{}", platform.cluster.logs()));
        wait_until(RECOVERY_TIMEOUT, "the API answers", || {
            let response = platform.call(Method::GET, "/apps/shop", Value::Null);
            response.map(drop).map_err(|err| format!("{err:#}"))
        })
        .unwrap();
        eprintln!("all is well again after {:?}", started_at.elapsed());
    });
    assert!(load.failed.is_empty(), "the app was not disturbed: {:?}", load.failed);
}
