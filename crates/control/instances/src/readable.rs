//! Finds a peer to dump from. A server that has lost its other peers takes no writes, and needs its backup most.

use flynn_core::ApiState;
use flynn_inventory::PeerData;
use flynn_sirenia_client::Client as PeerClient;
use flynn_store::{Error, Result};
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{Role, Status};

use crate::cluster::discoverd;
use crate::server::{self, STATUS_TIMEOUT};

/// Returns the writable primary of a server, or else a peer that has the acknowledged writes.
pub(crate) async fn peer(api: &ApiState, name: &str) -> Result<PeerClient> {
    // One peer cannot fail over, so each of its databases would wait for nothing.
    let peers = registered_peers(api, name).await?;
    if peers.len() == 1
        && let Some(peer) = best_of(&peers).await
    {
        return Ok(peer);
    }

    match server::primary(api, name).await {
        Err(Error::Api(error)) if error.is_no_primary() => {
            best_of(&registered_peers(api, name).await?).await.ok_or(error.into())
        }
        found => found,
    }
}

async fn registered_peers(api: &ApiState, name: &str) -> Result<Vec<Instance>> {
    Ok(discoverd(api)?.instances(name).await.unwrap_or_default())
}

async fn best_of(peers: &[Instance]) -> Option<PeerClient> {
    let mut sync = None;
    for instance in peers {
        let Ok(peer) = PeerClient::of(instance) else { continue };
        let Ok(Ok(status)) = tokio::time::timeout(STATUS_TIMEOUT, peer.status()).await else { continue };
        match role_if_running(&status) {
            Some(Role::Primary) => return Some(peer),
            Some(Role::Sync) if !is_outdated_sync(&status) => sync = Some(peer),
            // Another peer may be days behind, and its copy would displace a newer one as `latest`.
            _ => {}
        }
    }
    sync
}

/// An async that has become the sync needs time to catch up.
fn is_outdated_sync(status: &Status) -> bool {
    let state = status.peer.as_ref().and_then(|peer| peer.state.as_ref());
    state.is_none_or(|state| PeerData::of(Role::Sync, state, status.database.as_ref()) == PeerData::Outdated)
}

fn role_if_running(status: &Status) -> Option<Role> {
    // A server that is still recovering runs, but cannot confirm its user.
    let answers = status.database.as_ref().is_some_and(|database| database.running && database.user_exists);
    status.peer.as_ref().filter(|_| answers).map(|peer| peer.role)
}
