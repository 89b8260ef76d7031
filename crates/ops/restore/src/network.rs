//! Restores the links of apps, and the network rules of the whole cluster.

use flynn_controller_client::{Client, ClientError, NetworkRule};

use crate::report;
use crate::saved::SavedCluster;

/// Adds rules, and removes none. Only a cluster without apps of its own is isolated or opened as the old one was.
pub(crate) async fn restore(saved: &SavedCluster, cluster: &Client, is_new_cluster: bool) -> Result<(), ClientError> {
    let Some(policy) = saved.archive.as_ref().map(|archive| &archive.contents.network) else { return Ok(()) };
    let restored = |id: &str| saved.apps.iter().find(|it| it.app.id == id).map(|it| it.app.name.clone());

    for (from, to) in policy.links.iter().flat_map(|(from, targets)| targets.iter().map(move |to| (from, to))) {
        // Other apps must not be led to a copy. An app that is not restored keeps its id, whatever has its name now.
        if restored(from).is_none() && (restored(to).is_none() || saved.is_copy) {
            continue;
        }
        let [app, target] = [from, to].map(|id| restored(id).unwrap_or_else(|| id.clone()));
        match cluster.set_network_rule(NetworkRule::Link { app: &app, target: &target }, true).await {
            Err(err) if err.is_not_found() => {
                report(&format!("The link from {app} to {target} lacks one of its apps."))
            }
            linked => linked?,
        }
    }
    if saved.is_one_app {
        return Ok(());
    }

    for service in &policy.public_services {
        cluster.set_network_rule(NetworkRule::PublicService(service), true).await?;
    }
    for network in &policy.allowed_networks {
        cluster.set_network_rule(NetworkRule::AllowedNetwork(network), true).await?;
    }
    if is_new_cluster {
        cluster.set_network_rule(NetworkRule::Isolation, policy.isolated).await?;
    }
    Ok(())
}
