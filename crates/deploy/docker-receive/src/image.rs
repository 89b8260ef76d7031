//! Creates artifacts for images whose layers are stored.

use std::collections::{BTreeMap, HashSet};

use flynn_blobstore_client::Blobstore;
use flynn_layer::Accounts;
use flynn_types::image::artifact_meta::BUILDS_OF;
use flynn_types::image::{Artifact, DEFAULT_ENTRYPOINT, ImageLayer, ImageManifest};

use crate::api::ArtifactParams;
use crate::error::Error;
use crate::layers::{LAYERS_DIR, Layers};

/// The manifests' directory in the blob store.
const MANIFESTS_DIR: &str = "/tarreceive/images";

/// Stores a manifest and returns its artifact.
pub(crate) async fn store(
    mut manifest: ImageManifest,
    options: &ArtifactParams,
    layers: &Layers,
    blobstore: &Blobstore,
) -> Result<Artifact, Error> {
    for rootfs in &mut manifest.rootfs {
        rootfs.layers = deduplicate(std::mem::take(&mut rootfs.layers));
    }
    if let Some(user) = options.user.as_deref().filter(|user| !user.is_empty()) {
        let mut accounts = Vec::new();
        for layer in manifest.rootfs.iter().flat_map(|rootfs| &rootfs.layers) {
            let stored = layers.find(&layer.id).await?.ok_or_else(|| Error::Missing(layer.id.clone()))?;
            accounts.push(stored.accounts);
        }
        let user = Accounts::of_image(accounts).find(user)?;
        let entrypoint = manifest.entrypoints.entry(DEFAULT_ENTRYPOINT.to_owned()).or_default();
        (entrypoint.uid, entrypoint.gid) = (Some(user.uid), Some(user.gid));
    }
    let mut meta = BTreeMap::from([("blobstore".to_owned(), "true".to_owned())]);
    if let Some(app) = &options.builds_of {
        // Also in the manifest, so that the same layers get another image id for another app or for running.
        for meta in [&mut meta, &mut manifest.meta] {
            meta.insert(BUILDS_OF.to_owned(), app.to_string());
        }
    }
    let id = manifest.id();
    let text = manifest.canonical_json();
    let name = format!("{MANIFESTS_DIR}/{id}.json");
    let size = i64::try_from(text.len()).unwrap_or(i64::MAX);
    blobstore.put(&name, text.into()).await.map_err(Error::request("store the image's manifest"))?;
    Ok(Artifact {
        kind: "flynn".into(),
        uri: blobstore.url(&name),
        meta,
        manifest: Some(manifest),
        hashes: [("sha512_256".to_owned(), id)].into(),
        size,
        // Appended afterwards, so that the braces are not escaped.
        layer_url_template: format!("{}/{{id}}.squashfs", blobstore.url(LAYERS_DIR)),
        ..Artifact::default()
    })
}

/// Keeps only the topmost copy of each layer, because overlayfs refuses duplicates.
fn deduplicate(layers: Vec<ImageLayer>) -> Vec<ImageLayer> {
    let mut seen = HashSet::new();
    let mut unique: Vec<_> = layers.into_iter().rev().filter(|layer| seen.insert(layer.id.clone())).collect();
    unique.reverse();
    unique
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_layer_is_mounted_once() {
        let layers = ["a", "b", "a", "c"].map(|id| ImageLayer { id: id.into(), ..ImageLayer::default() });
        let ids: Vec<_> = deduplicate(layers.to_vec()).into_iter().map(|layer| layer.id).collect();
        assert_eq!(ids, ["b", "a", "c"]);
    }
}
