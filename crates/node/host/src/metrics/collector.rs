//! Measures the machine, its jobs and its router.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Method;
use chrono::{DateTime, Utc};
use flynn_tasks::blocking;
use flynn_types::host::{Job, JobEventKind, metadata};
use flynn_types::id::JobId;
use flynn_types::metrics::{Kind, SAMPLE_SECONDS, Sample, SeriesKey, column};
use tokio::sync::broadcast::error::RecvError;
use tracing::warn;

use super::MINUTE;
use crate::host::Host;
use crate::stats::StatsReader;

const ROUTER_TIMEOUT: Duration = Duration::from_secs(5);

/// The series of each running job, and the CPU time that the job had used at the last sample.
type KnownJobs = BTreeMap<JobId, (SeriesKey, u64)>;

/// Runs until the daemon shuts down.
pub(crate) async fn collect(host: Arc<Host>) {
    host.runner()
        .shutdown
        .run_until_cancelled(async { tokio::join!(take_samples(&host), count_restarts(&host)) })
        .await;
    let _ = blocking(move || host.history().append_to_journals()).await; // at worst, a minute is missing
}

async fn take_samples(host: &Arc<Host>) {
    let started_at = Utc::now();
    let client = flynn_http::Client::new("");
    let mut jobs = KnownJobs::new();
    loop {
        let period = SAMPLE_SECONDS * 1000;
        let pause = period - Utc::now().timestamp_millis().rem_euclid(period);
        tokio::time::sleep(Duration::from_millis(pause.unsigned_abs())).await;
        // A sample describes the period before it.
        let time = Utc::now().timestamp() - SAMPLE_SECONDS / 2;

        // A router that does not answer keeps its counts for the next sample.
        let _ = tokio::time::timeout(ROUTER_TIMEOUT, sample_traffic(host, &client, time)).await;
        let host = Arc::clone(host);
        let sampling = blocking(move || {
            sample_machine(&host, time);
            let jobs = sample_jobs(&host, jobs, started_at, time);

            let next = time + SAMPLE_SECONDS;
            if next / MINUTE != time / MINUTE
                && let Err(err) = host.history().save(next)
            {
                warn!(%err, "cannot save the metrics");
            }
            jobs
        });
        jobs = sampling.await.unwrap_or_default();
    }
}

async fn sample_traffic(host: &Host, client: &flynn_http::Client, time: i64) -> Option<()> {
    let url = format!("http://{}/traffic", crate::api::find_router(host).await.ok()?);
    let traffic: BTreeMap<String, Sample> = client.send_json(Method::POST, &url, &()).await.ok()?;
    for (app, sample) in traffic {
        host.history().record(time, &SeriesKey { app, kind: Kind::Traffic, name: String::new() }, &sample);
    }
    Some(())
}

fn sample_machine(host: &Host, time: i64) {
    let stats = StatsReader::default().read(&host.runner().config.run_root);
    let disk = host.disk_usage().unwrap_or_default();
    let sample = Sample::of([
        (column::LOAD_HUNDREDTHS, (stats.load_avg_1 * 100.0) as u64),
        (column::CORES, stats.cpu_count.into()),
        (column::MEMORY_USED, stats.memory_used_bytes),
        (column::MEMORY_TOTAL, stats.memory_total_bytes),
        (column::DISK_USED, disk.used_bytes),
        (column::DISK_TOTAL, disk.total_bytes),
    ]);
    host.history().record(
        time,
        &SeriesKey { app: String::new(), kind: Kind::Host, name: host.id().to_string() },
        &sample,
    );
}

fn sample_jobs(host: &Host, mut before: KnownJobs, started_at: DateTime<Utc>, time: i64) -> KnownJobs {
    let runner = host.runner();
    let mut jobs = KnownJobs::new();
    for id in runner.handles.ids() {
        let run_dir = runner.run_dir(&id);
        let (Ok(cpu_nanos), Ok((memory, limit))) =
            (runner.runtime.cpu_nanos(&run_dir), runner.runtime.memory(&run_dir))
        else {
            continue;
        };

        let known = before.remove(&id).or_else(|| {
            let active = runner.registry.get(&id)?;
            // The previous daemon has counted the past of an adopted job.
            let is_adopted = active.created_at.0 < Some(started_at);
            Some((series_of(&active.job)?, if is_adopted { cpu_nanos } else { 0 }))
        });
        let Some((key, counted_nanos)) = known else { continue };

        let cpu_micros = cpu_nanos.saturating_sub(counted_nanos) / 1000;
        let values = [
            (column::CPU_MICROS, cpu_micros),
            (column::JOB_MEMORY, memory),
            (column::JOB_MEMORY_LIMIT, limit),
            (column::JOB_SAMPLES, 1),
        ];
        host.history().record(time, &key, &Sample::of(values));
        jobs.insert(id, (key, cpu_nanos));
    }
    jobs
}

/// The scheduler restarts every job of a formation that ends by itself.
async fn count_restarts(host: &Host) {
    let mut events = host.subscribe();
    loop {
        let event = match events.recv().await {
            Ok(event) => event,
            Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return,
        };
        if matches!(event.event, JobEventKind::Stop | JobEventKind::Error)
            && !event.job.force_stop
            && event.job.job.meta(metadata::FORMATION) == "true"
            && let Some(key) = series_of(&event.job.job)
        {
            host.history().record(Utc::now().timestamp(), &key, &Sample::of([(column::RESTARTS, 1)]));
        }
    }
}

fn series_of(job: &Job) -> Option<SeriesKey> {
    let (app, kind) = (job.meta(metadata::APP), job.meta(metadata::TYPE));
    let name = if kind.is_empty() { "run" } else { kind };
    (!app.is_empty()).then(|| SeriesKey { app: app.to_owned(), kind: Kind::Process, name: name.to_owned() })
}
