//! Runs the job of a build, with its resource limits.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_types::build::{BUILD_URL, BuildOrder, BuildResult};
use flynn_types::controller::{App, NewJob, Release};
use flynn_types::host::metadata;
use flynn_types::resource::{ResourceType, Resources};

use crate::build::job_api::{BuildJobApi, StageJob};
use crate::config::Config;
use crate::deploy::release::BUILDER;
use crate::error::ReceiveError;
use crate::one_off_job;
use crate::output::Output;
use crate::source::Delivery;

/// A build that says nothing for this long hangs.
const BUILD_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Bytes for what a build installs, where the app says nothing else: other jobs have much less.
const DISK: i64 = 16 << 30;

/// What is built, and who reads of it.
pub(crate) struct BuildContext<'a> {
    pub(crate) config: &'a Config,
    pub(crate) app: &'a App,
    pub(crate) previous: Option<&'a Release>,
    pub(crate) delivery: &'a Delivery,
    pub(crate) out: &'a Output,
}

/// Runs the job of a build, which says what is its own; returns the slug, if it made one.
pub(crate) async fn run(
    context: &BuildContext<'_>,
    order: BuildOrder,
    container: Option<StageJob>,
    job: NewJob,
) -> Result<Option<BuildResult>, ReceiveError> {
    let BuildContext { config, app, previous, delivery, out } = context;
    let api = BuildJobApi::open(config, order, container, &delivery.source).await.map_err(ReceiveError::Listen)?;
    let job = NewJob {
        release_id: previous.map_or_else(|| config.release_id.clone(), |release| release.id.clone()),
        env: BTreeMap::from([(BUILD_URL.to_owned(), api.url.clone())]),
        meta: BTreeMap::from([(metadata::TYPE.to_owned(), BUILDER.to_owned())]),
        resources: resources(config.build_memory, *previous),
        disable_log: true,
        partition: "background".to_owned(),
        ..job
    };
    match one_off_job::run(&config.controller, &app.id, &job, BUILD_IDLE_TIMEOUT, out)
        .await
        .map_err(ReceiveError::Job)?
    {
        0 => Ok(api.result()),
        status => Err(ReceiveError::Build(status)),
    }
}

/// Returns a build's limits: the app's own memory or the cluster's default, and more scratch disk than other jobs get.
fn resources(usual_memory: Option<i64>, previous: Option<&Release>) -> Resources {
    let known = previous.and_then(|release| release.processes.get(BUILDER));
    let mut resources = known.map(|builder| builder.resources.clone()).unwrap_or_default();
    if let (None, Some(memory)) = (resources.limit(ResourceType::Memory), usual_memory) {
        resources.set_limit(ResourceType::Memory, memory);
    }
    let disk = ResourceType::TempDisk;
    // A process type of which anything is said has the default of all jobs for the rest.
    if resources.limit(disk).is_none_or(|limit| Some(limit) == disk.default_limit()) {
        resources.set_limit(disk, DISK);
    }
    resources
}

#[cfg(test)]
mod tests {
    use flynn_types::controller::ProcessType;

    use super::*;

    #[test]
    fn builds_have_what_the_app_says_or_else_the_cluster() {
        let limits = |usual, said: Option<&str>| {
            let builder = said.map(|said| {
                let resources = Resources::parse(said).unwrap();
                ProcessType { resources, ..ProcessType::default() }
            });
            let processes = builder.map(|builder| (BUILDER.to_owned(), builder)).into_iter().collect();
            let given = resources(usual, Some(&Release { processes, ..Release::default() }));
            [ResourceType::Memory, ResourceType::TempDisk].map(|kind| given.limit(kind))
        };
        assert_eq!(limits(None, None), [None, Some(DISK)]);
        assert_eq!(limits(Some(2 << 30), None), [Some(2 << 30), Some(DISK)]);
        assert_eq!(limits(Some(2 << 30), Some("memory=500MB")), [Some(500 << 20), Some(DISK)]);
        assert_eq!(limits(None, Some("temp_disk=1GB"))[1], Some(1 << 30));
    }
}
