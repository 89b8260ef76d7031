//! Ends the previews that are closed or expired, or whose parent has changed.

use chrono::Utc;
use flynn_core::ApiState;
use flynn_store::access::OwnedApp;
use flynn_store::{self as store, Result};
use flynn_types::preview::PreviewState;
use sqlx::PgConnection;

use crate::child;
use crate::parent::Parent;
use crate::table::{Progress, StoredPreview};

/// Closes a preview whose time is over, and purges the apps of a closed one. Returns whether the preview is still wanted.
pub(crate) async fn remove_if_over(
    api: &ApiState,
    parent: Option<&Parent>,
    preview: &mut StoredPreview,
) -> Result<bool> {
    let apps = apps_of(&mut *api.sql().await?, preview).await?;
    // People keep a preview by protecting one of its apps, or by moving its only app to another team.
    let is_kept = apps.iter().any(|owned| owned.is_protected || owned.team != preview.team);
    let is_lost = preview.app_id.is_some_and(|id| apps.iter().all(|owned| owned.id != id));

    // A request that is opened again during the deletion gets new apps afterwards.
    if preview.progress.state != PreviewState::Deleting {
        if parent.is_some_and(|parent| is_valid(parent, preview)) && !is_kept && !is_lost && !preview.is_closed {
            return Ok(true);
        }
        if !preview.close(&mut *api.sql().await?).await? {
            return Ok(false);
        }
        preview.progress.state = PreviewState::Deleting;
        preview.save(&mut *api.sql().await?).await?;
    }

    let ids: Vec<_> = apps.iter().map(|owned| owned.id).collect();
    if is_kept {
        for id in ids {
            child::make_ordinary(api, id).await?;
        }
    } else if !ids.is_empty() {
        child::purge(api, &ids).await?;
        return Ok(false);
    } else if let Some(id) = preview.progress.project_id {
        flynn_projects::previews::forget(&mut *api.sql().await?, id).await?;
    }

    preview.app_id = None;
    preview.progress = Progress::default();
    preview.save(&mut *api.sql().await?).await?;
    Ok(false)
}

/// Returns the apps of a preview that still exist.
pub(crate) async fn apps_of(sql: &mut PgConnection, preview: &StoredPreview) -> Result<Vec<OwnedApp>> {
    let ids = match preview.progress.project_id {
        Some(id) => flynn_projects::previews::app_ids(sql, id).await?,
        None => Vec::from_iter(preview.app_id),
    };
    store::access::get_all(sql, &ids).await
}

fn is_valid(parent: &Parent, preview: &StoredPreview) -> bool {
    let has_same_origin = parent.owned.team == preview.team && parent.origin.url == preview.git_url;
    let has_same_form =
        preview.app_id.is_none() || parent.origin.project.is_some() == preview.progress.project_id.is_some();
    has_same_origin && has_same_form && preview.expires_at(&parent.settings) > Utc::now()
}
