//! Deletes artifacts that are no longer used.

use std::collections::BTreeSet;

use axum::extract::{Query, State};
use flynn_database::tasks::{Start, Task};
use flynn_types::image::Artifact;
use serde::Deserialize;

use crate::auth::Authorized;
use crate::database::Change;
use crate::error::Result;
use crate::state::ApiState;
use crate::store::{self, ArtifactUuid, HasUuid as _};

/// Returns the URLs of the blob store files that are unused once these artifacts are deleted.
pub(in crate::api) async fn unused_files(change: &mut Change, artifacts: &[Artifact]) -> Result<BTreeSet<String>> {
    let ours = artifacts.iter().filter(|artifact| artifact.meta.get("blobstore").is_some_and(|value| value == "true"));
    let mut files = BTreeSet::new();
    for artifact in ours {
        files.insert(artifact.uri.clone());
        let rootfs = artifact.manifest.iter().flat_map(|manifest| &manifest.rootfs);
        let layers: Vec<_> = rootfs.flat_map(|rootfs| &rootfs.layers).collect();
        let ids: Vec<_> = layers.iter().map(|layer| layer.id.clone()).collect();
        let unused = store::release::unused_layers(change.sql(), &ids).await?;
        for layer in layers.into_iter().filter(|layer| unused.contains(&layer.id)) {
            if !artifact.layer_url_template.is_empty() {
                files.insert(artifact.layer_url_template.replace("{id}", &layer.id));
            }
            if let Some(id) = layer.meta.get("tar.layer_id") {
                files.insert(format!("http://blobstore.discoverd/tarreceive/layers/{id}.json"));
            }
        }
    }
    Ok(files)
}

#[derive(Deserialize)]
pub(super) struct Options {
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
    let files = unused_files(&mut change, &deleted).await?;
    if !files.is_empty() {
        // With an empty release id, the worker emits no deletion event.
        Task::release_cleanup(&app.id, "", files.into_iter().collect()).enqueue(change.sql(), Start::Now).await?;
    }
    change.commit().await
}
