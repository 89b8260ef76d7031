//! Expands a formation with everything that a scheduler needs to start its jobs.

use std::collections::BTreeMap;

use flynn_store as store;
use flynn_store::formation::StoredFormation;
use flynn_store::{AppUuid, ReleaseUuid, Result};
use flynn_types::controller::{ExpandedFormation, Release};
use flynn_types::image::Artifact;
use flynn_types::project::{BORROWED_VOLUMES, VOLUME_OWNER};
use flynn_types::time::GoTime;
use sqlx::PgConnection;

use crate::app_data::AppData;

/// Adds app, release, artifacts and pending request to each formation, with a constant number of queries.
pub async fn expand(sql: &mut PgConnection, formations: Vec<StoredFormation>) -> Result<Vec<ExpandedFormation>> {
    let app_ids: Vec<AppUuid> = formations.iter().filter_map(|stored| stored.formation.app_id.parse().ok()).collect();
    let release_ids: Vec<ReleaseUuid> =
        formations.iter().filter_map(|stored| stored.formation.release_id.parse().ok()).collect();
    let apps = store::app::get_all(sql, &app_ids).await?;
    let app_data = AppData::of_all(sql, &apps).await?;
    let apps: BTreeMap<_, _> = apps.into_iter().map(|app| (app.id.clone(), app)).collect();
    let releases = store::release::get_all_including_deleted(sql, &release_ids).await?;
    let releases: BTreeMap<_, _> = releases.into_iter().map(|release| (release.id.clone(), release)).collect();
    let artifact_ids: Vec<_> =
        releases.values().flat_map(|release| &release.artifact_ids).filter_map(|id| id.parse().ok()).collect();
    let artifacts = store::artifact::get_all_including_deleted(sql, &artifact_ids).await?;
    let artifacts: BTreeMap<_, _> = artifacts.into_iter().map(|artifact| (artifact.id.clone(), artifact)).collect();
    let request_ids: Vec<_> = formations.iter().filter_map(|stored| stored.pending_request).collect();
    let mut pending = store::formation::pending(sql, &request_ids).await?;
    let expanded = formations.into_iter().map(|StoredFormation { formation, deleted, .. }| {
        let mut release = releases.get(&formation.release_id).cloned();
        if let Some(data) = app_data.get(&formation.app_id) {
            release = release.map(|release| data.add_to(release));
        }
        ExpandedFormation {
            app: apps.get(&formation.app_id).cloned(),
            artifacts: artifacts_of(release.as_ref(), &artifacts),
            release,
            pending_scale_request: pending.remove(&(formation.app_id, formation.release_id)),
            processes: formation.processes,
            tags: formation.tags,
            updated_at: formation.updated_at.unwrap_or(GoTime::UNSET),
            deleted,
            deprecated_artifact: None,
        }
    });

    let mut expanded: Vec<_> = expanded.collect();
    for formation in &mut expanded {
        name_volume_owner(sql, formation).await?;
    }
    Ok(expanded)
}

/// Users can write any metadata, so only the app's project decides whose volumes it gets. That takes a query for each such app.
async fn name_volume_owner(sql: &mut PgConnection, formation: &mut ExpandedFormation) -> Result<()> {
    let Some(release) = &mut formation.release else { return Ok(()) };
    release.meta.remove(VOLUME_OWNER);
    let (Some(app), Some(loan)) = (&formation.app, release.meta.get(BORROWED_VOLUMES)) else { return Ok(()) };

    let owner = loan.split(' ').next().unwrap_or_default();
    let id = store::project::sibling(sql, AppUuid::parse(&app.id)?, owner).await?;
    release.meta.extend(id.map(|id| (VOLUME_OWNER.to_owned(), id)));
    Ok(())
}

fn artifacts_of(release: Option<&Release>, artifacts: &BTreeMap<String, Artifact>) -> Vec<Artifact> {
    release.iter().flat_map(|release| &release.artifact_ids).filter_map(|id| artifacts.get(id).cloned()).collect()
}
