//! Deletes a release and the files that only it used.

use flynn_database::tasks::{Start, Task};
use flynn_store as store;
use flynn_store::{AppUuid, ArtifactUuid, Change, Error, HasUuid as _, NewEvent, ReleaseUuid, Result, invalid};
use flynn_types::controller::{App, EventType, Release, ReleaseDeletion, ReleaseDeletionEvent};
use uuid::Uuid;

use crate::artifacts::unused_files;
use crate::formations::scale_to_zero;
use crate::state::ApiState;

/// Stops the jobs of a release that is not the current one, and deletes it unless another app runs it.
pub async fn delete(api: &ApiState, app: &App, release_id: &str) -> Result<()> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let release_id = ReleaseUuid::parse(release_id)?;
    let release = store::release::get(change.sql(), release_id).await?;
    if !store::release::belongs_to(change.sql(), release_id, app.uuid()?).await? {
        return Err(Error::NotFound);
    }
    if store::release::is_current(change.sql(), release_id).await? {
        return Err(invalid("", "cannot delete current app release"));
    }
    // Notifies the scheduler now; its periodic sync would take up to a minute.
    scale_to_zero(&mut change, &app, &release).await?;
    let others = store::formation::other_apps(change.sql(), release_id, app.uuid()?).await?;
    if !others.is_empty() {
        emit_deletion(&mut change, app.uuid()?, release_id, Some(others));
        return change.commit().await;
    }
    let unused = store::release::delete(change.sql(), release_id).await?;
    let artifacts = store::artifact::get_all_including_deleted(change.sql(), &unused).await?;
    let files = unused_files(&mut change, &artifacts).await?;
    if files.is_empty() {
        emit_deletion(&mut change, app.uuid()?, release_id, None);
    } else {
        Task::release_cleanup(&app.id, &release.id, files.into_iter().collect())
            .enqueue(change.sql(), Start::Now)
            .await?;
    }
    change.commit().await
}

/// Replaces an earlier release by a changed copy, which gets a new id and the original's place in the history.
///
/// The caller holds the app's lock. A release that is current, or that another app runs, stays as it is.
pub async fn supersede(change: &mut Change, app: &App, changed: &Release) -> Result<()> {
    let (old_id, new_id) = (changed.uuid()?, ReleaseUuid(Uuid::new_v4()));
    let is_shared = !store::formation::other_apps(change.sql(), old_id, app.uuid()?).await?.is_empty();
    if is_shared || store::release::is_current(change.sql(), old_id).await? {
        return Ok(());
    }

    // The copy comes first, because the deletion takes the artifacts that no other release has.
    let artifacts = changed.artifact_ids.iter().map(|id| ArtifactUuid::parse(id)).collect::<Result<Vec<_>>>()?;
    store::release::insert(change.sql(), new_id, app.uuid()?, changed, &artifacts).await?;
    store::release::take_place_of(change.sql(), new_id, old_id).await?;

    scale_to_zero(change, app, changed).await?;
    store::release::delete(change.sql(), old_id).await.map(drop)
}

/// Emits the event of a deletion that needs no cleanup. As existing clients expect, its data lacks the app id.
fn emit_deletion(change: &mut Change, app_id: AppUuid, release_id: ReleaseUuid, remaining_apps: Option<Vec<String>>) {
    let deletion = ReleaseDeletion { release_id: release_id.to_string(), remaining_apps, ..ReleaseDeletion::default() };
    let data = ReleaseDeletionEvent { release_deletion: Some(deletion), error: String::new() };
    change.emit(NewEvent::new(EventType::ReleaseDeletion, release_id, &data).app(app_id));
}
