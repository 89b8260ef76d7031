//! The end of artifacts that nothing runs any more.

use std::collections::BTreeSet;

use axum::extract::{Path, Query, State};
use flynn_types::image::Artifact;
use serde::Deserialize;
use serde_json::json;

use crate::database::Change;
use crate::error::Result;
use crate::shared::Shared;
use crate::store::{self, ArtifactUuid, HasUuid as _};

/// Addresses of what the blobstore need not keep when these artifacts are deleted.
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
    /// The id of one that stays.
    #[serde(default)]
    except: String,
}

/// Deletes what only builds of an app needed (`flynn_types::image::artifact_meta::BUILDS_OF`).
pub(super) async fn delete_of_builds(
    State(shared): State<Shared>,
    Path(app): Path<String>,
    Query(options): Query<Options>,
) -> Result<()> {
    let mut change = shared.change().await?;
    let app = store::app::lock(change.sql(), &app).await?;
    let except = if options.except.is_empty() { None } else { Some(ArtifactUuid::parse(&options.except)?) };
    let deleted = store::artifact::delete_of_builds(change.sql(), app.uuid()?, except).await?;
    let files = unused_files(&mut change, &deleted).await?;
    if !files.is_empty() {
        // Without a release, whose end would be told of.
        change.enqueue("release_cleanup", &json!({ "AppID": app.id, "ReleaseID": "", "FileURIs": files })).await?;
    }
    change.commit().await
}
