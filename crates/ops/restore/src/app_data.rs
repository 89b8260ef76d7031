//! Restores what belongs to an app besides its releases, databases and routes.

use std::collections::BTreeMap;

use flynn_controller_client::{Client, ClientError};
use flynn_types::backup::SavedVolume;
use flynn_types::controller::{HistoryEntry, Schedule};
use flynn_types::id::ReleaseId;

use crate::error::{Error, ResultExt as _};
use crate::saved::{SavedApp, SavedCluster};

/// A mount that exists keeps its size.
pub(crate) async fn volume_mounts(client: &Client, saved: &SavedApp, app: &str) -> Result<(), ClientError> {
    let existing = client.volume_mounts(app).await?;
    for mount in &saved.volume_mounts {
        if !existing.iter().any(|it| it.job_type == mount.job_type && it.path == mount.path) {
            client.put_volume_mount(app, mount).await?;
        }
    }
    Ok(())
}

/// The volumes that the jobs had are detached, and keep their data.
pub(crate) async fn volumes(client: &Client, backup: &SavedCluster, saved: &SavedApp, app: &str) -> Result<(), Error> {
    let Some(archive) = &backup.archive else { return Ok(()) };
    for volume in &saved.volumes {
        let here = SavedVolume { app_id: app.to_owned(), ..volume.clone() };
        client
            .restore_volume(&here, archive.member(&volume.member())?)
            .await
            .with_context(|| format!("restore the volume at {}", volume.path))?;
    }
    Ok(())
}

/// Keeps the schedules that were added since the backup.
pub(crate) async fn schedules(client: &Client, saved: &SavedApp, app: &str) -> Result<(), ClientError> {
    let settings = |schedule: &Schedule| Schedule { number: 0, next_at: None, ..schedule.clone() };
    let existing: Vec<_> = client.schedules(app).await?.iter().map(settings).collect();
    for schedule in saved.schedules.iter().filter(|schedule| !existing.contains(&settings(schedule))) {
        client.create_schedule(app, schedule).await?;
    }
    Ok(())
}

/// `releases` has the new id of each saved release.
pub(crate) async fn history(
    client: &Client,
    saved: &SavedApp,
    app: &str,
    releases: &BTreeMap<ReleaseId, ReleaseId>,
) -> Result<(), ClientError> {
    let with_new_id = |entry: &HistoryEntry| {
        Some(HistoryEntry { release_id: releases.get(entry.release_id.as_str())?.to_string(), ..entry.clone() })
    };
    client.restore_history(app, &saved.history.iter().filter_map(with_new_id).collect::<Vec<_>>()).await
}
