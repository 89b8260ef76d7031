//! Deletes artifacts that are no longer used.

use axum::extract::{Query, State};
use flynn_core::auth::Authorized;
use flynn_core::{ApiState, artifacts};
use flynn_database::tasks::{Start, Task};
use flynn_store as store;
use flynn_store::{ArtifactUuid, HasUuid as _, Result};
use serde::Deserialize;

#[derive(Deserialize)]
pub(crate) struct Options {
    /// Id of an artifact to keep.
    #[serde(default)]
    except: String,
}

/// Deletes the artifacts that only an app's builds needed (`flynn_types::image::artifact_meta::BUILDS_OF`).
pub(super) async fn delete_build_artifacts(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Query(options): Query<Options>,
) -> Result<()> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let except = if options.except.is_empty() { None } else { Some(ArtifactUuid::parse(&options.except)?) };
    let deleted = store::artifact::delete_build_artifacts(change.sql(), app.uuid()?, except).await?;
    let files = artifacts::unused_files(&mut change, &deleted).await?;
    if !files.is_empty() {
        // With an empty release id, the worker emits no deletion event.
        Task::release_cleanup(&app.id, "", files.into_iter().collect()).enqueue(change.sql(), Start::Now).await?;
    }
    change.commit().await
}
