//! Collects the load of the process types that have a rule.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use flynn_core::hosts::{self, Host};
use flynn_core::{ApiState, scheduler};
use futures_util::future::join_all;

use crate::policy::Figures;
use crate::table::Subject;

/// A host that is down must not delay the apps on other hosts for long.
const HOST_TIMEOUT: Duration = Duration::from_secs(1);
/// Many runtimes compile and fill caches after they are up. Counting that would add jobs, which would do the same.
const WARM_UP_PERIOD: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(crate) struct Collector {
    /// By service.
    requests: BTreeMap<String, f64>,
    /// By the job's id.
    cpu: BTreeMap<String, CpuReading>,
}

#[derive(Clone, Copy)]
struct CpuReading {
    first_seen: Instant,
    read_at: Instant,
    used: Duration,
    /// Since the reading before.
    percent: Option<f64>,
}

impl Collector {
    pub(crate) async fn refresh(&mut self, api: &ApiState, subjects: &[Subject]) {
        if subjects.iter().any(|subject| subject.rule.requests.is_some()) {
            self.requests = scheduler::requests_in_flight(api).await;
        }

        let by_cpu = subjects.iter().filter(|subject| subject.rule.cpu.is_some());
        let jobs: Vec<_> = by_cpu.flat_map(|subject| &subject.jobs).collect();
        let hosts = if jobs.is_empty() { Vec::new() } else { hosts::all(api).await.unwrap_or_default() };
        let readings = join_all(hosts.iter().map(|host| self.read_host(host, &jobs))).await;
        self.cpu = readings.into_iter().flatten().collect();
    }

    async fn read_host(&self, host: &Host, jobs: &[&String]) -> Vec<(String, CpuReading)> {
        let mut readings = Vec::new();
        for id in jobs.iter().filter(|id| id.split('-').next() == Some(&host.id)) {
            let Ok(response) = tokio::time::timeout(HOST_TIMEOUT, host.client.job_stats(id)).await else { break };
            let Ok(stats) = response else { continue };

            let read_at = Instant::now();
            let used = Duration::from_nanos(stats.cpu_usage_nanoseconds);
            let mut reading = CpuReading { first_seen: read_at, read_at, used, percent: None };
            if let Some(before) = self.cpu.get(*id) {
                reading.first_seen = before.first_seen;
                reading.percent =
                    Some(100.0 * used.saturating_sub(before.used).div_duration_f64(read_at - before.read_at));
            }
            readings.push(((*id).clone(), reading));
        }
        readings
    }

    pub(crate) fn figures(&self, subject: &Subject) -> Figures {
        let requests = subject.services.iter().filter_map(|service| self.requests.get(service).copied());
        let target = f64::from(subject.rule.cpu.unwrap_or_default());
        Figures {
            requests: requests.reduce(|sum, more| sum + more),
            cpu_percent: subject.jobs.iter().map(|id| self.cpu_percent(id, target)).sum(),
            queue: subject.queue_length.map(|length| length as f64),
        }
    }

    /// A job that warms up counts with at most the target, so it neither adds a job nor makes the figure incomplete.
    fn cpu_percent(&self, job_id: &str, target: f64) -> Option<f64> {
        let reading = self.cpu.get(job_id)?;
        let percent = reading.percent.unwrap_or(0.0);
        Some(if reading.first_seen.elapsed() < WARM_UP_PERIOD { percent.min(target) } else { percent })
    }
}
