//! Background tasks: syncs log sinks with the log aggregators, and removes unused layers.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_discoverd_client::Client;
use flynn_logmux::LogMux;
use flynn_types::discoverd::EventKind;
use flynn_types::host::{SinkInfo, SinkKind};
use flynn_volume::{GcPolicy, VolumeManager};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Service whose instances get all logs.
const AGGREGATOR: &str = "logaggregator";
const GC_INTERVAL: Duration = Duration::from_secs(600);
/// How long the sink of a deregistered aggregator is kept. Its cursor avoids a replay if the aggregator returns.
const AGGREGATOR_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Runs both tasks until `stop` is cancelled.
pub(super) fn start(client: &Client, logs: &LogMux, volumes: &VolumeManager, stop: &CancellationToken) {
    tokio::spawn(stop.clone().run_until_cancelled_owned(sync_aggregator_sinks(client.clone(), logs.clone())));
    tokio::spawn(stop.clone().run_until_cancelled_owned(collect_garbage(volumes.clone())));
}

/// Keeps one host-managed sink for each registered log aggregator.
async fn sync_aggregator_sinks(client: Client, logs: LogMux) {
    let mut watch = client.watch(AGGREGATOR);
    let mut complete = false;
    loop {
        complete |= watch.next().await.kind == EventKind::Current;
        // Wait for the complete list, or sinks of live aggregators would be removed.
        if !complete {
            continue;
        }
        while let Ok(event) = tokio::time::timeout(AGGREGATOR_GRACE_PERIOD, watch.next()).await {
            drop(event); // only the final state matters
        }
        let desired: BTreeSet<String> = watch.view().instances.values().map(|instance| instance.addr.clone()).collect();
        let current: BTreeSet<String> = logs
            .sinks()
            .into_iter()
            .filter(|sink| sink.host_managed && sink.kind == SinkKind::LogAggregator)
            .map(|sink| sink.id)
            .collect();
        for addr in current.difference(&desired) {
            logs.remove_sink(addr).await;
        }
        for addr in desired.difference(&current) {
            let config = serde_json::value::to_raw_value(&serde_json::json!({ "addr": addr })).ok();
            let sink = SinkInfo {
                id: addr.clone(),
                kind: SinkKind::LogAggregator,
                config,
                host_managed: true,
                ..SinkInfo::default()
            };
            match logs.add_sink(sink).await {
                Ok(()) => info!(addr, "logs go to this log aggregator"),
                Err(err) => warn!(addr, %err, "the log aggregator cannot be used"),
            }
        }
    }
}

async fn collect_garbage(volumes: VolumeManager) {
    let mut ticks = tokio::time::interval(GC_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let report = volumes.collect_garbage(&GcPolicy::default()).await;
        if !report.removed.is_empty() {
            info!(layers = report.removed.len(), freed_bytes = report.freed_bytes, "unused layers were removed");
        }
        for (layer, err) in report.failed {
            warn!(layer, err, "an unused layer cannot be removed");
        }
        if let Err(err) = volumes.unmount_idle().await {
            warn!(%err, "unused layers cannot be unmounted");
        }
    }
}
