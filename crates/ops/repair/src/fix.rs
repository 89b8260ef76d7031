//! `flynn-host fix`: repairs the cluster without the monitor's delays.

use std::path::PathBuf;
use std::time::Duration;

use flynn_cluster_client::Cluster;
use flynn_types::error::with_causes;
use tokio::time::Instant;

use crate::backoff::{Conditions, RestartBackoff};
use crate::components;
use crate::error::{Error, Result};
use crate::plan::missing;
use crate::view::View;

/// Covers starting the databases and then the controller.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the scheduler gets to start the other components.
const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The options of [`fix`].
#[derive(Clone, Debug)]
pub struct Fix {
    /// The number of hosts that must be reachable. With fewer, a component may be on a host that has yet to return.
    pub min_hosts: usize,
    /// Only reports the jobs that would be started.
    pub dry_run: bool,
    /// The directory of the images' artifacts. Without it, components that were stopped or deleted stay as they are.
    pub images: Option<PathBuf>,
}

/// Restarts components until a controller is registered and a scheduler leads, then restores all others.
/// Passes progress messages to `report`.
///
/// # Errors
/// Fails if too few hosts are reachable, no host has a job of a component, or the repair takes over five minutes.
pub async fn fix(cluster: &Cluster, options: &Fix, mut report: impl FnMut(&str)) -> Result<()> {
    let deadline = Instant::now() + REPAIR_TIMEOUT;
    let mut backoff = RestartBackoff::default();
    let mut last_status = String::new();
    loop {
        let view = View::observe(cluster).await?;
        let found = view.hosts.len();
        let min_hosts = options.min_hosts;
        if found < min_hosts {
            let mut text = format!("expected at least {min_hosts} hosts, but {found} found");
            view.unreachable.iter().for_each(|line| text += &format!("\n{line}"));
            return Err(Error::Message(text));
        }
        let missing = missing(&view);
        if let Some(lost) = missing.iter().find(|missing| missing.candidates.is_empty()) {
            return Err(Error::Message(format!(
                "{} is down, and no host has a job to restart it from",
                lost.component
            )));
        }
        if view.controller && view.scheduler && missing.is_empty() {
            if let Some(images) = &options.images {
                with_retries(async || components::restore(cluster, images, options.dry_run, &mut report).await).await?;
            }
            return wait_for_the_rest(cluster, options, report).await;
        }
        let waits = missing.is_empty();
        for (component, start) in
            backoff.due(missing, Instant::now(), Conditions { immediate: true, ..Conditions::default() })
        {
            let Some(start) = start else { continue };
            let host = &start.host;
            let lost = &start.job.job.id;
            if options.dry_run {
                report(&format!("would start {component} on {host}, as {lost} was"));
                continue;
            }
            report(&format!("starting {component} on {host}, as {lost} was"));
            if let Err(err) = start.execute(cluster).await {
                report(&format!("{component} cannot be started: {}", with_causes(&err)));
            }
        }
        if options.dry_run {
            return Ok(());
        }
        let pending = [(view.controller, "a controller"), (view.scheduler, "a scheduler that leads")];
        let pending: Vec<_> = pending.into_iter().filter(|(is_up, _)| !is_up).map(|(_, name)| name).collect();
        let status = format!("waiting for {}", pending.join(" and "));
        if waits && last_status != status {
            report(&status);
            last_status.clone_from(&status);
        }
        if Instant::now() + POLL_INTERVAL >= deadline {
            return Err(Error::Message(format!(
                "the cluster is unhealthy after {} s: still {status}",
                REPAIR_TIMEOUT.as_secs()
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Repeats requests to a controller that has just started, and whose database may still be recovering.
async fn with_retries<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + REPAIR_TIMEOUT;
    loop {
        match attempt().await {
            Err(Error::Controller(_) | Error::Cluster(_)) if Instant::now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

async fn wait_for_the_rest(cluster: &Cluster, options: &Fix, mut report: impl FnMut(&str)) -> Result<()> {
    let deadline = Instant::now() + SCHEDULER_TIMEOUT;
    let mut reported = String::new();
    loop {
        let missing = with_retries(async || components::missing_processes(cluster).await).await?.join(", ");
        if missing.is_empty() {
            return Ok(());
        }
        if options.dry_run {
            report(&format!("would wait for {missing}"));
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Error::Message(format!(
                "the cluster is not repaired: no job of {missing} runs. flynn-host status and flynn-host ps -a show why"
            )));
        }

        if missing != reported {
            report(&format!("waiting for {missing}"));
            reported = missing;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
