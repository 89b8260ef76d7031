//! Runs the job of a build, with its resource limits.

use std::time::Duration;

use flynn_next_release::BUILDER;
use flynn_types::build::BUILD_URL;
use flynn_types::controller::{App, NewJob, Release};
use flynn_types::host::metadata;
use flynn_types::resource::{Resource, ResourceType, Resources};

use crate::build::job_callback_api::BuildJobApi;
use crate::config::Config;
use crate::deploy_request::DeployRequest;
use crate::error::ReceiveError;
use crate::one_off_job;
use crate::progress_output::Output;

/// A build without output for this long counts as hung.
const BUILD_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// The default scratch disk of a build in bytes, far more than other jobs get.
const DEFAULT_DISK: i64 = 16 << 30;

/// The range of a build's default memory in bytes.
const MIN_DEFAULT_MEMORY: i64 = 1 << 30;
const MAX_DEFAULT_MEMORY: i64 = 8 << 30;

/// The inputs of a build and the destination of its output.
pub(crate) struct BuildContext<'a> {
    pub(crate) config: &'a Config,
    pub(crate) app: &'a App,
    pub(crate) previous: Option<&'a Release>,
    pub(crate) request: &'a DeployRequest,
    pub(crate) out: &'a Output,
}

/// Adds the settings that all builds share to `job` and runs it. `api` has its results afterwards.
pub(crate) async fn run(context: &BuildContext<'_>, api: &BuildJobApi, job: NewJob) -> Result<(), ReceiveError> {
    let BuildContext { config, app, previous, out, .. } = context;
    let mut env = config.build_env.to_prefixed();
    env.extend(job.env);
    env.insert(BUILD_URL.to_owned(), api.url.expose().clone());
    let job = NewJob {
        release_id: previous.map_or_else(|| config.release_id.to_string(), |release| release.id.clone()),
        env,
        meta: job.meta.into_iter().chain([(metadata::TYPE.to_owned(), BUILDER.to_owned())]).collect(),
        resources: resources(config.build_memory.or_else(default_memory), *previous),
        disable_log: true,
        partition: "background".to_owned(),
        ..job
    };
    match one_off_job::run(
        &config.controller,
        &app.id,
        &job,
        "the build",
        one_off_job::Timeout::Idle(BUILD_IDLE_TIMEOUT),
        out,
    )
    .await
    .map_err(ReceiveError::Job)?
    {
        0 => Ok(()),
        status => Err(ReceiveError::Build(status)),
    }
}

/// Returns the default for this host. It stands in for the build's host, which is chosen later.
fn default_memory() -> Option<i64> {
    default_memory_of(&std::fs::read_to_string("/proc/meminfo").ok()?)
}

/// Returns half of a host's memory, within the range of defaults.
fn default_memory_of(meminfo: &str) -> Option<i64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    let mebibytes = total.trim().parse::<i64>().ok()? >> 10;
    Some(((mebibytes / 2) << 20).clamp(MIN_DEFAULT_MEMORY, MAX_DEFAULT_MEMORY))
}

/// Returns a build's limits: the app's own memory or the cluster's default, and more scratch disk than other jobs get.
fn resources(default_memory: Option<i64>, previous: Option<&Release>) -> Resources {
    let builder = previous.and_then(|release| release.processes.get(BUILDER));
    let mut resources = builder.map(|builder| builder.resources.clone()).unwrap_or_default();
    if let (None, Some(memory)) = (resources.limit(ResourceType::Memory), default_memory) {
        // Few builds use it all, so it is not reserved.
        let request = Some(memory.min(MIN_DEFAULT_MEMORY));
        resources.0.insert(ResourceType::Memory, Resource { request, limit: Some(memory) });
    }
    let disk = ResourceType::TempDisk;
    // Setting any limit fills the others with the defaults, so the default counts as unset.
    if resources.limit(disk).is_none_or(|limit| Some(limit) == disk.default_limit()) {
        resources.set_limit(disk, DEFAULT_DISK);
    }
    resources
}

#[cfg(test)]
mod tests {
    use flynn_types::controller::ProcessType;

    use super::*;

    #[test]
    fn the_apps_build_limits_override_the_clusters() {
        let limits = |default, configured: Option<&str>| {
            let builder = configured.map(|configured| {
                let resources = Resources::parse(configured).unwrap();
                ProcessType { resources, ..ProcessType::default() }
            });
            let processes = builder.map(|builder| (BUILDER.to_owned(), builder)).into_iter().collect();
            let actual = resources(default, Some(&Release { processes, ..Release::default() }));
            [ResourceType::Memory, ResourceType::TempDisk].map(|kind| actual.limit(kind))
        };
        assert_eq!(limits(None, None), [None, Some(DEFAULT_DISK)]);
        assert_eq!(limits(Some(2 << 30), None), [Some(2 << 30), Some(DEFAULT_DISK)]);
        assert_eq!(limits(Some(2 << 30), Some("memory=500MB")), [Some(500 << 20), Some(DEFAULT_DISK)]);
        assert_eq!(limits(None, Some("temp_disk=1GB"))[1], Some(1 << 30));
    }

    #[test]
    fn a_build_may_use_half_of_the_hosts_memory() {
        let default =
            |gibibytes: i64| default_memory_of(&format!("MemTotal:    {} kB\nMemFree: 1 kB\n", gibibytes << 20));
        assert_eq!([1, 6, 64].map(default), [Some(1 << 30), Some(3 << 30), Some(8 << 30)]);
    }
}
