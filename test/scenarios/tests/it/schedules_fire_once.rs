//! Each time of a schedule starts exactly one job, whatever dies around that time.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, User, block_on, seeded_rng};
use flynn_types::controller::ScheduledRun;
use flynn_types::host::{ActiveJob, metadata};
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::users_push_code::Repository;

/// Sleeps until a random moment within a second of the next full minute.
fn sleep_until_firing_time(random: &mut StdRng) {
    let into_minute = (SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() + 1000) % 60_000;
    let left = 60_000 - u64::try_from(into_minute).unwrap();
    std::thread::sleep(Duration::from_millis(left + random.random_range(0..2000)));
}

fn is_of(job: &ActiveJob, app: &str, kind: &str) -> bool {
    job.job.meta(metadata::APP_NAME) == app && job.job.meta(metadata::TYPE) == kind
}

fn kill_controller_jobs(platform: &Platform, kind: &str) {
    for host in platform.cluster.hosts() {
        let jobs = block_on(Node::of(host).api().jobs(true)).unwrap();
        for pid in jobs.values().filter(|job| is_of(job, "controller", kind)).filter_map(|job| job.pid) {
            host.output(["kill", "-9", &pid.to_string()]).unwrap();
        }
    }
}

/// Waits for at least `count` runs, all of which have ended. Returns them, newest first.
fn wait_for_runs(shop: &Repository<'_>, count: usize) -> Vec<ScheduledRun> {
    let ended = wait_until(CHANGE_TIMEOUT, "the runs have ended", || {
        let (_, text) = shop.attempt("flynn cron history --json");
        let runs: Vec<ScheduledRun> = serde_json::from_str(&text).unwrap_or_default();
        if runs.len() >= count && runs.iter().all(|run| run.state.has_ended()) { Ok(runs) } else { Err(text) }
    });
    ended.unwrap()
}

mod slow {
    use super::*;

    #[test]
    fn each_time_has_one_run_while_controllers_workers_and_a_host_die() {
        let mut random = seeded_rng("schedules_fire_once");
        let platform = Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
        let user = User::at(&platform).unwrap();
        let shop = Repository::new(&platform, &user, "shop");
        shop.commit("index.html", "shop");
        shop.run("flynn create shop; git push flynn main; flynn cron add --allow-overlap '* * * * *' echo tick");

        let mut runs = Vec::new();
        for kinds in [&["web"][..], &["worker", "scheduler"]] {
            sleep_until_firing_time(&mut random);
            kinds.iter().for_each(|kind| kill_controller_jobs(&platform, kind));
            runs = wait_for_runs(&shop, runs.len() + 1);
        }
        sleep_until_firing_time(&mut random);
        let host = platform.cluster.host(random.random_range(1..3));
        host.kill().unwrap();
        host.start().unwrap();
        runs = wait_for_runs(&shop, runs.len() + 2);
        shop.run("flynn cron remove 1");

        let times: Vec<_> = runs.iter().map(|run| run.due_at.0.unwrap().timestamp()).collect();
        assert!(times.windows(2).all(|pair| pair[0] - pair[1] == 60), "{runs:?}");
        let jobs = platform.cluster.hosts().flat_map(|host| block_on(Node::of(host).api().jobs(false)).unwrap());
        let ticks = jobs.filter(|(_, job)| job.job.config.args.iter().any(|word| word == "tick"));
        let started: BTreeSet<_> = ticks.map(|(id, _)| id.to_string()).collect();
        assert_eq!(started, runs.into_iter().map(|run| run.job_id).collect());
    }
}
