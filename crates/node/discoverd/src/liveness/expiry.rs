//! Expires instances whose heartbeats have stopped. Runs on every node, acts on the leader.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::node::Node;
use crate::registry::Command;

const SLOW_WRITE_THRESHOLD: Duration = Duration::from_secs(1);

/// Periodically removes instances with expired leases, until it is cancelled.
pub(crate) async fn expire(node: Arc<Node>) {
    let interval = node.config.timing.expiry_interval;
    let mut leading: Option<(u64, Instant)> = None;
    loop {
        tokio::time::sleep(interval).await;
        let (is_leader, term) = {
            let status = node.status.borrow();
            (status.is_leader, status.view.term)
        };
        let now = Instant::now();
        if !is_leader {
            // Keep `leading`: if leadership resumes in the same term, the leases are extended by the gap.
            continue;
        }
        match leading {
            Some((before, last)) if before == term => {
                // A late wake-up means that this node was stopped, starved or partitioned, and missed heartbeats.
                let gap = now.saturating_duration_since(last).saturating_sub(interval);
                if gap > interval {
                    tracing::warn!(
                        lost_ms = gap.as_millis(),
                        "the leader was paused or partitioned: extending all leases"
                    );
                    node.leases().extend_all(gap);
                }
            }
            _ => node.leases().reset(now),
        }
        leading = Some((term, now));
        let expired = node.replica.with(|state| {
            let mut leases = node.leases();
            leases.sync_with(&state.registry, now);
            leases.start_expiries(now)
        });
        if expired.is_empty() {
            continue;
        }
        tracing::info!(instances = expired.len(), "instances without heartbeat are dropped");
        let Some(consensus) = node.consensus() else { continue };
        if let Err(err) = consensus.write(Command::Expire { instances: expired.clone() }).await {
            tracing::warn!(%err, "instances without heartbeat could not be dropped");
            node.leases().cancel_expiries(&expired);
        }
        // Heartbeats kept arriving during the write, unless it took so long that this node may have been stopped.
        if now.elapsed() < SLOW_WRITE_THRESHOLD {
            leading = Some((term, Instant::now()));
        }
    }
}
