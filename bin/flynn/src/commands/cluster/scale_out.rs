//! `flynn cluster scale-out`

use flynn_controller_client::Client;
use flynn_types::controller::{Processes, Tags};
use flynn_types::platform::{PLATFORM_APPS, PlatformProcess};

use crate::commands::scale;
use crate::context::Context;
use crate::failure::Failure;
use crate::{deploy, output};

const MIN_HOSTS: usize = 3;
const DATABASE: &str = "postgres";
/// The first copy of a large database takes long, and the scheduler cannot report its progress meanwhile.
const PROGRESS_TIMEOUT_SECS: u64 = 3600;

/// Each step looks at the cluster first, so a second run continues the first.
pub(super) async fn run(context: &Context) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let hosts = controller.host_count().await?;
    if hosts < MIN_HOSTS {
        let failure = Failure::new(format!("the cluster has {hosts} of {MIN_HOSTS} hosts"));
        return Err(failure.hint("start the others with --peer-ips and the address of the first"));
    }
    let mut release = deploy::base(&controller, DATABASE).await?;
    if release.env.insert("SINGLETON".to_owned(), "false".to_owned()).is_some_and(|before| before == "true") {
        output::print_line("restarting the database, so that it accepts other peers")?;
        deploy::create(&controller, DATABASE, release).await?;
    }
    for app in PLATFORM_APPS {
        scale_up(&controller, app.name, app.processes).await?;
    }
    output::print_line("The cluster is replicated. `flynn-host status` shows when the database's peers have caught up.")
}

async fn scale_up(controller: &Client, app: &str, processes: &[PlatformProcess]) -> Result<(), Failure> {
    let Some(release) = controller.app_release(app).await? else { return Ok(()) };
    let current = controller.counts(app, &release.id).await?.unwrap_or_default().processes;
    let mut lacking = Processes::new();
    for process in processes.iter().filter(|process| process.replicas > 1) {
        if current.get(process.name).is_none_or(|count| *count < process.replicas) {
            lacking.insert(process.name.to_owned(), process.replicas);
        }
    }
    if lacking.is_empty() {
        return Ok(());
    }
    output::print(&format!("{app}: "))?;
    scale::scale_and_wait(controller, &scale::request(app, release.id, lacking, Tags::new()), PROGRESS_TIMEOUT_SECS)
        .await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    const MANIFEST: &str = include_str!("../../../../../crates/ops/bootstrap/manifest.json");

    #[test]
    fn a_scaled_out_cluster_has_the_jobs_of_a_bootstrap_with_three_hosts() {
        let steps: Vec<Value> = serde_json::from_str(MANIFEST).unwrap();
        let expected = steps.iter().flat_map(|step| {
            let app = step["app"]["name"].as_str().unwrap_or("controller");
            let counts = step["processes"].as_object().into_iter().flatten();
            counts.filter_map(move |(kind, count)| Some((app, kind.as_str(), count.as_i64().filter(|it| *it > 1)?)))
        });
        let ours = super::PLATFORM_APPS
            .iter()
            .flat_map(|app| app.processes.iter().map(|process| (app.name, process.name, process.replicas)))
            .filter(|(.., replicas)| *replicas > 1);
        assert_eq!(ours.collect::<BTreeSet<_>>(), expected.collect());
    }
}
