//! The time and the processor time of commands in a cluster. A busy machine changes the processor time much less.

use std::fs;

use anyhow::Context as _;
use flynn_scenarios::Platform;

use crate::table::Series;

/// In seconds.
#[derive(Default)]
pub(crate) struct Costs {
    pub(crate) time: Series,
    /// Of all jobs, including the platform's and the database servers. The host's daemon and the bucket do not count.
    pub(crate) processor: Series,
}

impl Costs {
    /// Adds the costs of `work`.
    pub(crate) fn add<T>(
        &mut self,
        platform: &Platform,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let before = processor_seconds(platform)?;
        let result = self.time.time(work)?;
        self.processor.push(processor_seconds(platform)? - before);
        Ok(result)
    }
}

fn processor_seconds(platform: &Platform) -> anyhow::Result<f64> {
    let cgroup = platform.cluster.host(0).cgroup();

    // Only cgroup v1 has this file.
    if let Ok(nanoseconds) = fs::read_to_string(format!("/sys/fs/cgroup/cpuacct/{cgroup}/cpuacct.usage")) {
        return Ok(nanoseconds.trim().parse::<f64>()? / 1e9);
    }

    let path = format!("/sys/fs/cgroup/{cgroup}/cpu.stat");
    let text = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let microseconds = text.lines().find_map(|line| line.strip_prefix("usage_usec "));
    Ok(microseconds.with_context(|| format!("{path} has no usage"))?.parse::<f64>()? / 1e6)
}
