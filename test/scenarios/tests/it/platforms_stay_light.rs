//! An idle platform starts few processes, and a follower loses no lines to the aggregator's small buffer.

use std::time::Duration;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, LogBurst, Platform, User};

/// Threads count too, because they also take a process id.
const MAX_STARTS_PER_MINUTE: u32 = 66;
const SAMPLE_DURATION: Duration = Duration::from_secs(20);
/// Many more than the aggregator and all sockets hold together.
const LINES: usize = 100_000;

#[test]
fn an_idle_platform_starts_few_processes() {
    // The database checks its limits whenever the free space changes, which other tests would cause on a shared disk.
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
