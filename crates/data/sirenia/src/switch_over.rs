//! Lets new connections wait while the primary is replaced as planned.
//!
//! The hosts' DNS holds back the leader's address while any peer has a mark in its registration. The primary sets its mark before it
//! stops. The sync responds with its own, which outlasts the primary's registration, and removes it once it takes writes.
//!
//! The poolers on the hosts respond too, once their transactions have ended. They hold back further ones for the next primary.
//!
//! **Invariant:** the state machine never sees a mark, so a lost or late one delays or refuses connections, and changes no role.

use std::sync::Arc;
use std::time::Duration;

use flynn_catalogue::pooler;
use flynn_discoverd_client::{SWITCH_OVER_META, Watch};
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::Role;
use tokio::time::timeout;
use tracing::info;

use crate::{Handle, PeerSnapshot, Service};

/// The sync needs one write to discovery for its response, but a sync of an earlier release never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest transaction that a pool completes before the primary stops. All other clients of the pool wait meanwhile.
const POOL_PAUSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Lets the mark reach the other hosts, and lets clients that have just got the old address finish their login.
const SETTLE_DELAY: Duration = Duration::from_millis(50);
/// A switch-over that takes longer is a failure, and clients should get their errors without a delay.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(30);

/// The values of the two marks. They differ, so that the next sync does not take the successor's mark for a further switch-over.
const LEAVING: &str = "leaving";
const TAKING_OVER: &str = "taking-over";

/// Whether this peer is a primary that has announced its stop.
pub fn is_leaving(peer: &Instance) -> bool {
    peer.meta.get(SWITCH_OVER_META).is_some_and(|mark| mark == LEAVING)
}

/// Makes clients wait, if this peer is a primary that has a successor or poolers. The caller stops the peer next.
pub(crate) async fn announce(service: &Arc<Service>, peer: &Handle) {
    let snapshot = peer.snapshot();
    let successor = snapshot.successor();
    let poolers = service.watch_poolers().filter(|_| snapshot.runs_as_primary());
    if successor.is_none() && poolers.is_none() {
        return;
    }
    service.mark_switch_over(Some(LEAVING)).await;

    // The mark normally ends with the registration, but a server may fail to stop.
    let expiring = Arc::clone(service);
    tokio::spawn(async move {
        tokio::time::sleep(TAKE_OVER_TIMEOUT).await;
        expiring.mark_switch_over(None).await;
    });

    tokio::join!(wait_for_successor(service, successor), wait_until_paused(poolers));
}

async fn wait_for_successor(service: &Service, successor: Option<&Instance>) {
    let Some(successor) = successor else { return };

    let mut marked = service.marked_instances();
    if timeout(RESPONSE_TIMEOUT, marked.wait_for(|marks| marks.contains_key(&successor.id))).await.is_err() {
        info!("the sync has not confirmed the switch-over: new connections may be refused until it leads");
    }
    tokio::time::sleep(SETTLE_DELAY).await;
}

async fn wait_until_paused(poolers: Option<Watch>) {
    let Some(mut poolers) = poolers else { return };

    let all_paused = async {
        poolers.wait_until_current().await;
        while !poolers.view().instances.values().all(|instance| instance.meta.contains_key(pooler::PAUSED)) {
            poolers.next().await;
        }
    };
    if timeout(POOL_PAUSE_TIMEOUT, all_paused).await.is_err() {
        info!("not all poolers have paused in time: their open transactions will fail");
    }
}

/// Continues each switch-over that the primary announces while this peer is the sync.
pub async fn follow_switch_overs(service: &Service, peer: &Handle) -> ! {
    let mut marked = service.marked_instances();
    let mut snapshots = peer.watch();

    while marked.changed().await.is_ok() {
        // A primary without a successor announces its stop only for its poolers.
        let Some(primary) = peer.snapshot().predecessor().cloned() else { continue };
        if marked.borrow().get(&primary.id).is_none_or(|mark| mark != LEAVING) {
            continue;
        }

        service.mark_switch_over(Some(TAKING_OVER)).await;
        let _ = timeout(TAKE_OVER_TIMEOUT, snapshots.wait_for(|snapshot| has_ended(snapshot, &primary.id))).await;
        service.mark_switch_over(None).await;
        let _ = marked.wait_for(|marks| !marks.contains_key(&primary.id)).await; // `service` holds the sender
    }
    std::future::pending().await
}

/// Whether the successor takes writes, or will not take over because the cluster has changed in another way.
fn has_ended(successor: &PeerSnapshot, old_primary: &str) -> bool {
    match successor.peer.role {
        Role::Primary => successor.runs_as_primary() && successor.synced_downstream.is_some(),
        Role::Sync => {
            let primary = successor.peer.state.as_ref().and_then(|cluster| cluster.primary.as_ref());
            primary.is_none_or(|primary| primary.id != old_primary)
        }
        _ => true,
    }
}
