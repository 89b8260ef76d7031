//! The cluster monitor. Every daemon runs one, but only the leader of their service acts.
//!
//! It watches discoverd, and polls hosts and database states only while the controller or scheduler is down.

use std::time::Duration;

use flynn_cluster_client::Cluster;
use flynn_discoverd_client::Watch;
use flynn_types::discoverd::Instance;
use flynn_types::error::with_causes;
use serde::Deserialize;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, error, info, warn};

use crate::backoff::{Conditions, RestartBackoff};
use crate::error::Result;
use crate::plan::missing;
use crate::view::{CONTROLLER, SCHEDULER, View};

/// The monitors' service. Bootstrap enables repairs through its metadata.
pub const SERVICE: &str = "cluster-monitor";
/// How often an unhealthy cluster is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Metadata of [`SERVICE`].
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
struct Settings {
    enabled: bool,
    /// The cluster's expected number of hosts.
    hosts: usize,
}

/// Registers as `own` and repairs the cluster while this instance leads. Never returns.
pub async fn monitor(cluster: Cluster, own: Instance) {
    let mut discovery = DiscoveryState::new(&cluster);
    while !discovery.settings().enabled {
        discovery.wait_for_change().await;
    }
    let _registration = cluster.discoverd.register(SERVICE, own.clone());
    let mut was_leader = false;
    let mut backoff = RestartBackoff::default();
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let settings = discovery.settings();
        let is_leader = discovery.leader() == Some(&own.id);
        if is_leader != std::mem::replace(&mut was_leader, is_leader) {
            backoff = RestartBackoff::default();
        }
        let acts = is_leader && settings.enabled;
        if discovery.is_healthy() {
            // Record that all components have recovered.
            backoff.due(Vec::new(), Instant::now(), Conditions::default());
        }
        tokio::select! {
            () = discovery.wait_for_change() => {}
            _ = poll.tick(), if acts && !discovery.is_healthy() => {
                if let Err(err) = repair_once(&cluster, settings, &mut backoff).await {
                    // discoverd already logs when it has no leader.
                    debug!(err = with_causes(&err), "cannot read the cluster's state");
                }
            }
        }
    }
}

/// The watched services.
struct DiscoveryState {
    monitors: Watch,
    controllers: Watch,
    schedulers: Watch,
}

impl DiscoveryState {
    fn new(cluster: &Cluster) -> Self {
        let watch = |service| cluster.discoverd.watch(service);
        Self { monitors: watch(SERVICE), controllers: watch(CONTROLLER), schedulers: watch(SCHEDULER) }
    }

    /// Cancel safe.
    async fn wait_for_change(&mut self) {
        tokio::select! {
            _ = self.monitors.next() => {}
            _ = self.controllers.next() => {}
            _ = self.schedulers.next() => {}
        }
    }

    fn settings(&self) -> Settings {
        let data = self.monitors.view().meta.as_ref().and_then(|meta| meta.data.as_ref());
        data.and_then(|data| serde_json::from_str(data.get()).ok()).unwrap_or_default()
    }

    /// Id of the monitor that acts.
    fn leader(&self) -> Option<&String> {
        self.monitors.view().leader.as_ref().map(|leader| &leader.id)
    }

    /// Whether there are a controller and a scheduler, which do the rest.
    fn is_healthy(&self) -> bool {
        !self.controllers.view().instances.is_empty() && self.schedulers.view().leader.is_some()
    }
}

async fn repair_once(cluster: &Cluster, settings: Settings, backoff: &mut RestartBackoff) -> Result<()> {
    let view = View::observe(cluster).await?;
    let conditions =
        Conditions { scheduler: view.scheduler, hosts_missing: view.hosts.len() < settings.hosts, immediate: false };
    for (component, start) in backoff.due(missing(&view), Instant::now(), conditions) {
        let Some(start) = start else {
            let unreachable = view.unreachable.join("; ");
            error!(%component, unreachable, "platform component is down, and no reachable host has a job to restart it from");
            continue;
        };
        let host = &start.host;
        let lost = &start.job.job.id;
        match start.execute(cluster).await {
            Ok(job_id) => info!(%component, host_id = %host, %lost, %job_id, "restarted a platform component"),
            Err(err) => {
                warn!(%component, host_id = %host, %lost, err = with_causes(&err), "cannot restart a platform component")
            }
        }
    }
    Ok(())
}
