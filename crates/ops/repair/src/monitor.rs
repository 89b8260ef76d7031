//! The monitor that every daemon runs. One acts: the one that leads its service.
//!
//! Discovery tells what there is; hosts and databases are only asked while something is missing.

use std::time::Duration;

use flynn_discoverd_client::Watch;
use flynn_types::discoverd::Instance;
use flynn_types::error::with_causes;
use serde::Deserialize;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, error, info, warn};

use crate::backoff::{Circumstances, RestartBackoff};
use crate::cluster::{CONTROLLER, Cluster, SCHEDULER};
use crate::error::Result;
use crate::plan::missing;

/// Service of the monitors; its metadata, which bootstrap writes, says whether they repair.
pub const SERVICE: &str = "cluster-monitor";
/// From one look at a cluster that is not well to the next.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Metadata of [`SERVICE`].
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
struct Settings {
    enabled: bool,
    /// How many the cluster has.
    hosts: usize,
}

/// Repairs the cluster whenever this host, registered as `own`, is the one to do it. Does not end.
pub async fn monitor(cluster: Cluster, own: Instance) {
    let mut heard = DiscoveryState::new(&cluster);
    while !heard.settings().enabled {
        heard.more().await;
    }
    let _registration = cluster.discoverd().register(SERVICE, own.clone());
    let (mut led, mut backoff) = (false, RestartBackoff::default());
    let mut looks = tokio::time::interval(POLL_INTERVAL);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let (settings, leads) = (heard.settings(), heard.leader() == Some(&own.id));
        if leads != std::mem::replace(&mut led, leads) {
            backoff = RestartBackoff::default();
        }
        let acts = leads && settings.enabled;
        if heard.is_well() {
            // What was missing is no more.
            backoff.due(Vec::new(), Instant::now(), Circumstances::default());
        }
        tokio::select! {
            () = heard.more() => {}
            _ = looks.tick(), if acts && !heard.is_well() => {
                if let Err(err) = look(&cluster, settings, &mut backoff).await {
                    // Discovery without a leader is told by discovery itself.
                    debug!(err = with_causes(&err), "the cluster cannot be looked at");
                }
            }
        }
    }
}

/// What discovery has told so far.
struct DiscoveryState {
    monitors: Watch,
    controllers: Watch,
    schedulers: Watch,
}

impl DiscoveryState {
    fn new(cluster: &Cluster) -> Self {
        let watch = |service| cluster.discoverd().watch(service);
        Self { monitors: watch(SERVICE), controllers: watch(CONTROLLER), schedulers: watch(SCHEDULER) }
    }

    /// Waits for news. Cancel safe.
    async fn more(&mut self) {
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
    fn is_well(&self) -> bool {
        !self.controllers.view().instances.is_empty() && self.schedulers.view().leader.is_some()
    }
}

async fn look(cluster: &Cluster, settings: Settings, backoff: &mut RestartBackoff) -> Result<()> {
    let view = cluster.look().await?;
    let seen = Circumstances { scheduler: view.scheduler, incomplete: view.hosts.len() < settings.hosts, now: false };
    for (part, start) in backoff.due(missing(&view), Instant::now(), seen) {
        let Some(start) = start else {
            let silent = view.silent.join("; ");
            error!(%part, silent, "platform component is down, and no reachable host has a job to restart it from");
            continue;
        };
        let (host, lost) = (&start.host, &start.job.job.id);
        match cluster.start(&start).await {
            Ok(job_id) => info!(%part, host_id = %host, %lost, %job_id, "nobody runs it: started again"),
            Err(err) => warn!(%part, host_id = %host, %lost, err = with_causes(&err), "cannot be started again"),
        }
    }
    Ok(())
}
