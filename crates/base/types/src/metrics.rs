//! Metrics with history: the charts that the controller returns, and the samples from which it makes them.

mod sample;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::GoTime;
pub use sample::{Kind, LATENCY_BOUNDS_MS, Points, SAMPLE_SECONDS, Sample, SeriesKey, SeriesQuery, SeriesSet, column};

/// Has one value for each time of its chart. Nothing was measured where a value is `None`.
pub type Values = Vec<Option<f64>>;

/// Selects the times of a chart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MetricsQuery {
    /// The default is an hour before `until`. Hosts keep 35 days.
    pub since: Option<GoTime>,
    /// The default is now.
    pub until: Option<GoTime>,
    /// The most times to return, up to 1,500. The default is 300.
    pub points: Option<u32>,
}

/// The traffic of an app, and the resources that its jobs have used.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppMetrics {
    /// The start of each step, in seconds since 1970. The last step may still be in progress.
    pub times: Vec<i64>,
    pub step_seconds: i64,
    /// The number of requests in each step.
    pub requests: Values,
    /// The number of responses with a status of 500 or more.
    pub errors: Values,
    pub latency_p50_ms: Values,
    pub latency_p95_ms: Values,
    pub latency_p99_ms: Values,
    /// By process type. One-off jobs have the type `run`.
    pub processes: BTreeMap<String, ProcessMetrics>,
    /// These hosts did not answer, so their share is missing.
    pub missing_hosts: Vec<String>,
}

/// The resources that the jobs of one process type have used.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessMetrics {
    /// The sum of all jobs, in percent of one core.
    pub cpu_percent: Values,
    /// The peak of the largest job, without the file cache.
    pub memory_bytes: Values,
    /// The limit of one job.
    pub memory_limit_bytes: Values,
    /// The number of jobs that ended although nobody had stopped them.
    pub restarts: Values,
}

/// The resources that the hosts have used.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterMetrics {
    /// The start of each step, in seconds since 1970.
    pub times: Vec<i64>,
    pub step_seconds: i64,
    pub hosts: BTreeMap<String, HostMetrics>,
    /// These hosts did not answer.
    pub missing_hosts: Vec<String>,
}

/// Each value is the peak within its step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostMetrics {
    /// The load average of one minute.
    pub load: Values,
    pub cores: Values,
    pub memory_used_bytes: Values,
    pub memory_total_bytes: Values,
    pub disk_used_bytes: Values,
    pub disk_total_bytes: Values,
}
