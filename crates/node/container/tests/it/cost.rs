//! A container's memory overhead. `script/bench` measures its start time.

use flynn_types::init::files;

use crate::support::Sandbox;

/// Returns the KiB that a process holds for itself. Pages of its program file do not count: all jobs share them, and
/// how many the kernel maps at a time depends on the page cache.
fn anonymous_memory(pid: i32) -> u64 {
    let rollup = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap();
    let line = rollup.lines().find_map(|line| line.strip_prefix("Anonymous:")).unwrap();
    line.trim().trim_end_matches(" kB").trim().parse().unwrap()
}

#[tokio::test]
async fn an_idle_job_costs_little_memory_beside_its_own() {
    let sandbox = Sandbox::new();
    let job = sandbox.run(sandbox.shell("echo ready; exec sleep 1000")).await;
    job.wait_for_output("ready").await;
    let monitor = std::fs::read_to_string(job.run_dir().join(files::MONITOR_PID)).unwrap();
    let monitor = anonymous_memory(monitor.lines().next().unwrap().parse().unwrap());
    let init = anonymous_memory(job.container.pid());
    println!("monitor {monitor} KiB, init {init} KiB");
    assert!(monitor + init < 1024, "monitor {monitor} KiB, init {init} KiB");
    job.container.kill().await.unwrap();
    job.wait_for_exit().await;
}
