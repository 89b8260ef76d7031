//! Many jobs on one host: how soon they run, and what they cost.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform};
use flynn_types::controller::{App, Release};
use flynn_types::host::{JobStatus, metadata};
use http::Method;
use serde_json::json;

use crate::fixture::{client, runtime};
use crate::table::Table;

const SCALE_TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// 200 jobs of one app: scaled up, then back after a power cut of their only host.
pub(crate) fn cold_start(_rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let jobs = 200;
    let sleepers = Sleepers::new()?;
    table.bound("scale to 200 jobs, s", sleepers.scale(jobs)?.as_secs_f64(), 15.0);
    let host = sleepers.platform.cluster.host(0);
    host.kill()?;
    let started_at = Instant::now();
    host.start()?;
    sleepers.wait(jobs)?;
    table.bound("200 jobs run again after a power cut, s", started_at.elapsed().as_secs_f64(), 15.0);
    sleepers.platform.cluster.down()
}

/// Scales to 1,000 jobs, close to the maximum of a host.
pub(crate) fn thousand(_rounds: usize, table: &mut Table) -> anyhow::Result<()> {
    let sleepers = Sleepers::new()?;
    sleepers.scale(1)?; // mounts the image's layers
    let before = available_mb()?;
    let jobs = 1000; // and those of the platform
    let time = sleepers.scale(jobs)?;
    table.note("scale to 1,000 jobs on one host, s", &format!("{:.1}", time.as_secs_f64()), "-");
    let each = (before - available_mb()?) / f64::from(u32::try_from(jobs - 1)?);
    table.bound("memory of one of 1,000 idle jobs, MB", each, 6.0);
    let started_at = Instant::now();
    sleepers.scale(0)?;
    table.note("scale from 1,000 jobs to none, s", &format!("{:.1}", started_at.elapsed().as_secs_f64()), "-");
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
    fn scale(&self, jobs: usize) -> anyhow::Result<Duration> {
        let started_at = Instant::now();
        let formation = format!("/apps/{}/formations/{}", self.app.id, self.release.id);
        self.platform.call(Method::PUT, &formation, json!({"processes": {"sleeper": jobs}}))?;
        self.wait(jobs)?;
        Ok(started_at.elapsed())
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
            std::thread::sleep(POLL_INTERVAL);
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
