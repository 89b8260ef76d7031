//! Restores the links of apps, and the network rules of the whole cluster.

use std::collections::BTreeMap;

use flynn_controller_client::{Client, ClientError, NetworkRule};

use crate::plan::Plan;
use crate::report;
use crate::saved::SavedCluster;

/// Adds rules, and removes none. Only a cluster without apps of its own is isolated or opened as the old one was.
///
/// `restored` has the cluster's id of each app that was restored, by its id in the backup.
pub(crate) async fn restore(
    saved: &SavedCluster,
    plan: &Plan<'_>,
    cluster: &Client,
    restored: &BTreeMap<String, String>,
    is_new_cluster: bool,
) -> Result<(), ClientError> {
    let Some(policy) = saved.archive.as_ref().map(|archive| &archive.contents.network) else { return Ok(()) };
    let name_of = |id: &str| saved.apps.iter().find(|it| it.app.id == id).map(|it| &it.app.name);
    let has_failed = |id: &str| name_of(id).is_some() && !restored.contains_key(id);

    for (from, to) in policy.links.iter().flat_map(|(from, targets)| targets.iter().map(move |to| (from, to))) {
        // Other apps must not be led to a copy.
        let is_relevant = restored.contains_key(from) || (restored.contains_key(to) && !saved.is_copy);
        if !is_relevant || has_failed(from) || has_failed(to) {
            continue;
        }

        let [from_name, to_name] = [from, to].map(|id| name_of(id).map_or_else(|| plan.saved_name(id), String::as_str));
        let link = format!("The link from {from_name} to {to_name}");
        // An app outside the restore is found by its id, whatever has its name now.
        let ids = [from, to].map(|id| restored.get(id).map_or_else(|| plan.present_id(id), |it| Ok(it.as_str())));
        let (app, target) = match ids {
            [Ok(app), Ok(target)] => (app, target),
            [Err(reason), _] | [_, Err(reason)] => {
                report(&format!("{link} is left out, because {reason}. `flynn link` can add it."));
                continue;
            }
        };
        if !is_new_cluster && crosses_teams(cluster, app, target).await? {
            report(&format!("{link} connects two teams, so only `flynn link` can add it."));
            continue;
        }

        match cluster.set_network_rule(NetworkRule::Link { app, target }, true).await {
            Err(err) if err.is_not_found() => report(&format!("{link} lacks one of its apps.")),
            Err(err) if err.status() == Some(400) => report(&format!("A link is left out: {err}")),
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

/// One of the apps may have moved since the backup. A missing app has no team, and neither has a system app.
async fn crosses_teams(cluster: &Client, app_id: &str, target_id: &str) -> Result<bool, ClientError> {
    let mut teams = Vec::new();
    for id in [app_id, target_id] {
        if cluster.app(id).await?.is_none_or(|app| app.is_system()) {
            return Ok(false);
        }
        teams.push(cluster.app_access(id).await?.team);
    }
    Ok(teams[0] != teams[1])
}
