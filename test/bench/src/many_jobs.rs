//! Many jobs on one host: how soon they run, and what they cost.

use std::time::Duration;

use anyhow::Context as _;
use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform};
use flynn_types::controller::{App, Release};
use flynn_types::host::{JobStatus, VolumeType, metadata};
use http::Method;
use serde_json::json;

use crate::fixture::{client, runtime};
use crate::table::{Series, Table};

const SCALE_TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Less than the start of a job takes.
const PER_JOB_DELAY: Duration = Duration::from_millis(4);
const MAX_ROUNDS: usize = 3;

/// 200 jobs of one app: scaled up, then back after a power cut of their only host.
pub(crate) fn cold_start(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let sleepers = Sleepers::new()?;
    let host = sleepers.platform.cluster.host(0);
    sleepers.scale(200)?;

    let mut times = Series::default();
    for _ in 0..rounds.min(MAX_ROUNDS) {
        host.kill()?;
        times.time(|| host.start().and_then(|()| sleepers.wait(200)))?;
        sleepers.platform.wait_until_healthy(CHANGE_TIMEOUT)?;
    }
    table.bound_median("200 jobs run again after a power cut, s", &times, 15.0);
    sleepers.platform.cluster.down()
}

/// Scales to 1,000 jobs, close to the maximum of a host.
pub(crate) fn thousand(rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let sleepers = Sleepers::new()?;
    sleepers.scale(1)?; // mounts the image's layers
    sleepers.stop_all()?;
    let before = available_mb()?;

    let [mut some, mut thousand, mut memory, mut stops] = <[Series; 4]>::default();
    for _ in 0..rounds.min(MAX_ROUNDS) {
        some.time(|| sleepers.scale(200))?;
        sleepers.stop_all()?;

        thousand.time(|| sleepers.scale(1000))?;
        memory.push((before - available_mb()?) / 1000.0);
        stops.time(|| sleepers.stop_all())?;
    }

    table.bound_median("scale to 200 jobs, s", &some, 15.0);
    table.compare("scale to 1,000 jobs on one host, s", &thousand, "200 jobs", &some, 6.0);
    table.bound_median("memory of one of 1,000 idle jobs, MB", &memory, 6.0);
    table.note("stopping 1,000 jobs and removing their files, s", &stops.spread(), "-");
    sleepers.platform.cluster.down()
}

/// A cluster of one host with an app whose jobs do nothing.
struct Sleepers {
    platform: Platform,
    app: App,
    release: Release,
}

impl Sleepers {
    fn new() -> anyhow::Result<Self> {
        let platform = Platform::up(ClusterOptions::default())?;
        platform.wait_until_healthy(CHANGE_TIMEOUT)?;
        let app = platform.create_app("sleepers")?;
        let artifact = platform.call(Method::POST, "/artifacts", serde_json::to_value(flynn_scenarios::busybox())?)?;
        let resources = json!({"memory": {"limit": 16 << 20}});
        let processes = json!({"sleeper": {"args": ["/bin/sleep", "100000"], "resources": resources}});
        let release = json!({"app_id": app.id, "artifacts": [artifact["id"]], "processes": processes});
        let release: Release = serde_json::from_value(platform.call(Method::POST, "/releases", release)?)?;
        platform.set_release(&app, &release)?;
        Ok(Self { platform, app, release })
    }

    /// Scales to `jobs` and waits until they run.
    fn scale(&self, jobs: usize) -> anyhow::Result<()> {
        let formation = format!("/apps/{}/formations/{}", self.app.id, self.release.id);
        self.platform.call(Method::PUT, &formation, json!({"processes": {"sleeper": jobs}}))?;
        self.wait(jobs)
    }

    /// Waits until the host has removed the jobs' file systems too, so that this does not slow the next round down.
    fn stop_all(&self) -> anyhow::Result<()> {
        self.scale(0)?;
        let client = client(self.platform.cluster.host(0))?;
        let platform_jobs = runtime().block_on(client.jobs(true))?.len();
        wait_until(SCALE_TIMEOUT, "the jobs are removed", || {
            let volumes = runtime().block_on(client.volumes()).map_err(|err| err.to_string())?;
            let left = volumes.iter().filter(|volume| volume.kind == VolumeType::Ext2).count();
            if left <= platform_jobs { Ok(()) } else { Err(format!("{left} file systems are left")) }
        })
    }

    /// Waits until this many jobs run on the host.
    fn wait(&self, jobs: usize) -> anyhow::Result<()> {
        let client = client(self.platform.cluster.host(0))?;
        wait_until(SCALE_TIMEOUT, &format!("{jobs} jobs run"), || {
            let active = runtime().block_on(client.jobs(true)).map_err(|err| err.to_string())?;
            let ours = active.values().filter(|job| job.job.meta(metadata::APP) == self.app.id);
            let (running, starting): (Vec<_>, Vec<_>) = ours.partition(|job| job.status == JobStatus::Running);
            if (running.len(), starting.len()) == (jobs, 0) {
                return Ok(());
            }
            // Listing all jobs takes processor time from those that start.
            std::thread::sleep(
                POLL_INTERVAL + PER_JOB_DELAY * u32::try_from(jobs.saturating_sub(running.len())).unwrap_or(0),
            );
            Err(format!("{} run, {} start", running.len(), starting.len()))
        })
    }
}

/// Returns the machine's available memory, including caches.
fn available_mb() -> anyhow::Result<f64> {
    let text = std::fs::read_to_string("/proc/meminfo")?;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("MemAvailable:"))
        .context("/proc/meminfo has no MemAvailable")?;
    Ok(line.trim().trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
}
