//! Reads and changes the network policy in discoverd.

use std::collections::BTreeMap;

use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::{AppUuid, Error, Result};
use flynn_types::error::ApiError;
use flynn_types::network::{NetworkPolicy, SERVICE};
use sqlx::PgConnection;

use crate::state::ApiState;

pub fn discoverd(api: &ApiState) -> Result<&Discoverd> {
    Ok(api.discoverd().ok_or_else(|| ApiError::unavailable("there is no network policy without discoverd"))?)
}

fn unavailable(err: DiscoverdError) -> Error {
    ApiError::unavailable(format!("cannot ask discoverd for the network policy: {err}")).into()
}

pub async fn policy(api: &ApiState) -> Result<NetworkPolicy> {
    let stored = discoverd(api)?.document(SERVICE).read().await.map_err(unavailable)?;
    Ok(stored.map(|revision| revision.value).unwrap_or_default())
}

pub async fn change(api: &ApiState, edit: impl Fn(&mut NetworkPolicy)) -> Result<()> {
    let edited = |stored: Option<NetworkPolicy>| {
        let mut policy = stored.unwrap_or_default();
        edit(&mut policy);
        Some(policy)
    };
    discoverd(api)?.document(SERVICE).update(edited).await.map(drop).map_err(unavailable)
}

/// Returns the ids of the source and the target of each link, or of each that an app is part of.
fn ends<'a>(policy: &'a NetworkPolicy, app: Option<&OwnedApp>) -> Vec<[&'a String; 2]> {
    let mut ends = Vec::new();
    for (source, targets) in &policy.links {
        ends.extend(targets.iter().map(|target| [source, target]));
    }
    ends.retain(|ids| app.is_none_or(|own| ids.contains(&&own.app.id)));
    ends
}

/// Returns the source and the target of each link, or of each that an app is part of. Leaves out those of deleted apps.
pub async fn links(
    sql: &mut PgConnection,
    policy: &NetworkPolicy,
    app: Option<&OwnedApp>,
) -> Result<Vec<(OwnedApp, OwnedApp)>> {
    let ends = ends(policy, app);
    let ids: Vec<AppUuid> = ends.iter().flatten().filter_map(|id| id.parse().ok()).collect();
    let apps = store::access::get_all(sql, &ids).await?;
    let apps: BTreeMap<_, _> = apps.iter().map(|owned| (&owned.app.id, owned)).collect();

    let mut links = Vec::new();
    for [source, target] in ends {
        if let (Some(&source), Some(&target)) = (apps.get(source), apps.get(target)) {
            links.push((source.clone(), target.clone()));
        }
    }
    Ok(links)
}

/// Removes the links between an app and the apps of other teams than its own, or only those with deleted apps.
///
/// A link outlasts the deletion of its app, so it would connect two teams after an undelete.
pub async fn remove_foreign_links(
    api: &ApiState,
    sql: &mut PgConnection,
    own: &OwnedApp,
    spares_live_apps: bool,
) -> Result<()> {
    if api.discoverd().is_none() {
        return Ok(());
    }

    let present = policy(api).await?;
    let mut foreign = Vec::new();
    for ids in ends(&present, Some(own)) {
        let Some(other_id) = ids.into_iter().find(|id| **id != own.app.id) else { continue };
        let other_id = AppUuid::parse(other_id)?;
        let is_live = !store::access::get_all(sql, &[other_id]).await?.is_empty();
        let is_same_team = store::access::get(sql, other_id).await.is_ok_and(|other| other.team == own.team);
        let is_spared = is_same_team || (is_live && spares_live_apps);
        if !is_spared {
            foreign.push(ids);
        }
    }
    if foreign.is_empty() {
        return Ok(());
    }

    change(api, |policy| {
        for [source, target] in &foreign {
            policy.links.entry((*source).clone()).or_default().remove(*target);
        }
        policy.links.retain(|_, targets| !targets.is_empty());
    })
    .await
}
