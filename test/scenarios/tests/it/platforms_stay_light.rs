//! An idle platform does little work, and a follower loses no lines to the aggregator's small buffer.

use std::ops::RangeBounds;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, LogBurst, Platform, User};

use crate::databases::psql;
use crate::users_push_code::Repository;

/// Threads count too, because they also take a process id.
const MAX_STARTS_PER_MINUTE: u32 = 30;
/// The command lines of the two programs with the most timers, and how often each may wake up in a second.
const DAEMON: &str = "^[^ ]*flynn-host daemon";
const DATABASE_PEER: &str = "^/bin/flynn-system postgres$";
const MAX_DAEMON_WAKEUPS: f64 = 55.0;
const MAX_PEER_WAKEUPS: f64 = 22.0;
/// The guards of a server with apps poll twelve more times in a second. Half of that leaves room for noise.
const GUARD_WAKEUPS: f64 = 6.0;
const WAKEUP_SAMPLE_DURATION: Duration = Duration::from_secs(3);
/// A server of the standard size has 32 MB in its buffers alone.
const MAX_SHARED_MEMORY_MB: u32 = 35;
const SAMPLE_DURATION: Duration = Duration::from_secs(20);
/// Many more than the aggregator and all sockets hold together.
const LINES: usize = 100_000;

/// Counts how often the threads of a program go to sleep in a second, which other work on the machine hardly changes.
fn wakeups_per_second(platform: &Platform, command_line: &str) -> anyhow::Result<f64> {
    let script = format!("cat /proc/$(pgrep -nf '{command_line}')/task/*/status");
    let count = || -> anyhow::Result<u32> {
        let text = platform.cluster.host(0).output(["sh", "-c", &script])?;
        let counts = text.lines().filter_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        Ok(counts.map(|count| count.trim().parse::<u32>()).sum::<Result<_, _>>()?)
    };

    let before = count()?;
    let started_at = Instant::now();
    std::thread::sleep(WAKEUP_SAMPLE_DURATION);
    let wakeups = count()?.checked_sub(before).context("a thread has ended")?;
    Ok(f64::from(wakeups) / started_at.elapsed().as_secs_f64())
}

fn wait_for_wakeups(platform: &Platform, command_line: &str, expected: &impl RangeBounds<f64>) -> f64 {
    wait_until(CHANGE_TIMEOUT, &format!("{command_line} wakes up as often as expected"), || {
        let rate = wakeups_per_second(platform, command_line)?;
        ensure!(expected.contains(&rate), "it wakes up {rate:.0} times in a second");
        Ok(rate)
    })
    .unwrap()
}

#[test]
fn an_idle_platform_starts_few_processes_and_rarely_wakes_up() {
    // A new server checks its limits whenever the free space changes, which other tests would cause on a shared disk.
    let platform = Platform::up(ClusterOptions::with_empty_disk()).unwrap();
    // The host has its own range of process ids, from which the processes of its jobs get one too.
    let next_id = || platform.cluster.host(0).output(["sh", "-c", "echo $$"]).unwrap().trim().parse::<u32>().unwrap();

    wait_until(CHANGE_TIMEOUT, "the platform is quiet", || {
        let first = next_id();
        std::thread::sleep(SAMPLE_DURATION);
        let per_minute = (next_id() - first - 1) * 3;
        if per_minute <= MAX_STARTS_PER_MINUTE { Ok(()) } else { Err(format!("{per_minute} starts in a minute")) }
    })
    .unwrap();
    wait_for_wakeups(&platform, DAEMON, &(..MAX_DAEMON_WAKEUPS));
    let without_apps = wait_for_wakeups(&platform, DATABASE_PEER, &(..MAX_PEER_WAKEUPS));

    // This cluster has no engines, so the app's database is in the platform's server, whose guards must wake up for it.
    let user = User::at(&platform).unwrap();
    let shell = Repository::new(&platform, &user, "shop");
    shell.run("flynn create shop; flynn resource add postgres");
    wait_for_wakeups(&platform, DATABASE_PEER, &(without_apps + GUARD_WAKEUPS..));

    let megabytes = psql(&shell, "shop", "SELECT setting FROM pg_settings WHERE name = 'shared_memory_size'");
    assert!(megabytes.parse::<u32>().unwrap() <= MAX_SHARED_MEMORY_MB, "{megabytes} MB");
}

#[test]
fn a_follower_that_pauses_gets_every_line_once_and_in_order() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();

    let until_the_aggregator_has_all = || {
        wait_until(CHANGE_TIMEOUT, "the last line is logged", || {
            let last = user.flynn(["-a", "loud", "log", "-n", "1"]).unwrap().text();
            if last.ends_with(&format!("{LINES}\n")) { Ok(()) } else { Err(last) }
        })
        .unwrap();
    };
    let numbers = LogBurst::follow(&platform, &user, "loud", LINES, until_the_aggregator_has_all).unwrap().numbers;

    assert_eq!(numbers.len(), LINES);
    assert!(numbers.into_iter().eq(1..=LINES));
}
