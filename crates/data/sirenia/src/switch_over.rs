//! Lets new connections wait while the primary is replaced as planned.
//!
//! The hosts' DNS holds back the leader's address while any peer has a mark in its registration. The primary sets its mark before it
//! stops. The sync responds with its own, which outlasts the primary's registration, and removes it once it takes writes.
//!
//! **Invariant:** the state machine never sees a mark, so a lost or late one delays or refuses connections, and changes no role.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::sirenia::Role;
use tokio::time::timeout;
use tracing::info;

use crate::{Handle, PeerSnapshot, Service};

/// The sync needs one write to discovery for its response, but a sync of an earlier release never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Lets the mark reach the other hosts, and lets clients that have just got the old address finish their login.
const SETTLE_DELAY: Duration = Duration::from_millis(50);
/// A switch-over that takes longer is a failure, and clients should get their errors without a delay.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(30);

/// The values of the two marks. They differ, so that the next sync does not take the successor's mark for a further switch-over.
const LEAVING: &str = "leaving";
const TAKING_OVER: &str = "taking-over";

/// Makes new connections wait, if this peer is a primary that another peer can succeed. The caller stops the peer next.
pub(crate) async fn announce(service: &Arc<Service>, peer: &Handle) {
    let Some(successor) = peer.snapshot().successor().map(|sync| sync.id.clone()) else { return };
    service.mark_switch_over(Some(LEAVING)).await;

    // The mark normally ends with the registration, but a server may fail to stop.
    let expiring = Arc::clone(service);
    tokio::spawn(async move {
        tokio::time::sleep(TAKE_OVER_TIMEOUT).await;
        expiring.mark_switch_over(None).await;
    });

    let mut marked = service.marked_instances();
    if timeout(RESPONSE_TIMEOUT, marked.wait_for(|marks| marks.contains_key(&successor))).await.is_err() {
        info!("the sync has not confirmed the switch-over: new connections may be refused until it leads");
    }
    tokio::time::sleep(SETTLE_DELAY).await;
}

/// Continues each switch-over that the primary announces while this peer is the sync.
pub async fn follow_switch_overs(service: &Service, peer: &Handle) -> Infallible {
    let mut marked = service.marked_instances();
    let mut snapshots = peer.watch();

    while marked.changed().await.is_ok() {
        let own = peer.snapshot().peer;
        let primary = own.state.and_then(|cluster| cluster.primary).filter(|_| own.role == Role::Sync);
        let Some(primary) = primary else { continue };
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
        Role::Primary => {
            let is_promoted = successor.config.as_ref().is_some_and(|config| config.role == Role::Primary);
            is_promoted && successor.synced_downstream.is_some()
        }
        Role::Sync => {
            let primary = successor.peer.state.as_ref().and_then(|cluster| cluster.primary.as_ref());
            primary.is_none_or(|primary| primary.id != old_primary)
        }
        _ => true,
    }
}
