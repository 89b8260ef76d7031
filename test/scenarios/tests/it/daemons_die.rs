//! The daemon is killed at random moments, while jobs start, write and stop.

use std::thread;
use std::time::Duration;

use flynn_harness::{ClusterOptions, repeats};
use flynn_scenarios::{Node, SETTLE_TIMEOUT, block_on, check_numbered, cluster, counting_job, seeded_rng};
use flynn_types::host::JobStatus;
use rand::RngExt as _;

/// Lines of a job that exits by itself.
const LINES: u64 = 60;

/// Afterwards every accepted job exists once and has the right state: finite jobs have exited with their status,
/// stopped jobs have stopped, and the others still run in the same process. No output is lost or duplicated, and
/// nothing leaks.
#[test]
fn jobs_and_their_output_outlive_a_daemon_that_dies_at_any_moment() {
    let mut random = seeded_rng("daemons_die");
    let cluster = cluster(ClusterOptions::default()).unwrap();
    let node = Node::of(cluster.host(0));
    let before = node.baseline().unwrap();
    let mut accepted = Vec::new();
    for round in 0..repeats() {
        let long_running = counting_job(node.host, 1_000_000, "0.03", 0);
        let pid = node.run(&long_running).unwrap().pid;
        let finite = counting_job(node.host, LINES, "0.01", 5);
        let stopped = counting_job(node.host, 1_000_000, "0.03", 0);
        node.run(&stopped).unwrap();
        let late: Vec<_> = (0..3).map(|_| counting_job(node.host, LINES, "0.01", 5)).collect();
        let kill_delay = Duration::from_millis(random.random_range(0..700));
        let api = node.api();
        let ids = stopped.id.clone();
        let (finite_ref, late_ref) = (&finite, &late);
        // A successful request must have taken effect; a failed one may have.
        let (results, stop) = thread::scope(|scope| {
            let adding = scope.spawn(|| {
                let all = std::iter::once(finite_ref).chain(late_ref);
                all.map(|job| block_on(node.api().add_job(job)).is_ok()).collect::<Vec<_>>()
            });
            let stopping = scope.spawn(move || block_on(api.stop_job(&ids)).is_ok());
            thread::sleep(kill_delay);
            node.host.kill_daemon().unwrap();
            (adding.join().unwrap(), stopping.join().unwrap())
        });
        node.host.start_daemon().unwrap();

        let listed = block_on(node.api().jobs(false)).unwrap();
        for (job, accepted) in std::iter::once(&finite).chain(&late).zip(&results) {
            assert!(!accepted || listed.contains_key(&job.id), "round {round}: accepted job {} is lost", job.id);
            if listed.contains_key(&job.id) {
                let exited = node.wait_until_exited(&job.id, SETTLE_TIMEOUT).unwrap();
                assert_eq!(
                    (exited.status, exited.exit_status),
                    (JobStatus::Crashed, Some(5)),
                    "round {round}: {:?}",
                    exited.error
                );
                let lines = check_numbered(&node.output(&job.id).unwrap().stdout);
                assert_eq!(lines, Ok(LINES), "round {round}: death after {kill_delay:?}");
            }
        }
        let survivor = node.job(&long_running.id).unwrap();
        assert_eq!((survivor.status, survivor.pid), (JobStatus::Running, pid), "round {round}: {:?}", survivor.error);
        if stop {
            let exited = node.job(&stopped.id).unwrap();
            assert!(!exited.status.is_active(), "round {round}: the stopped job is {}", exited.status.as_str());
        }
        for job in [&long_running, &stopped] {
            node.stop(&job.id).unwrap();
            check_numbered(&node.output(&job.id).unwrap().stdout).unwrap();
        }
        accepted.extend([long_running.id, stopped.id]);
        let active = block_on(node.api().jobs(true)).unwrap();
        assert!(active.is_empty(), "round {round}: {:?}", active.keys());
        node.wait_until_no_leaks(&before).unwrap();
    }
    for id in accepted {
        assert!(!node.job(&id).unwrap().status.is_active());
    }
    cluster.down().unwrap();
}
