//! Artifacts of images whose layers are there.

use std::collections::{BTreeMap, HashSet};

use flynn_blobstore_client::Blobstore;
use flynn_layer::Accounts;
use flynn_types::image::artifact_meta::BUILDS_OF;
use flynn_types::image::{Artifact, DEFAULT_ENTRYPOINT, ImageLayer, ImageManifest};

use crate::api::Options;
use crate::error::Error;
use crate::layers::{FOLDER, Layers};

/// Where manifests are.
const IMAGES: &str = "/tarreceive/images";

/// Keeps a manifest, and gives the artifact that stands for it.
pub(crate) async fn store(
    mut manifest: ImageManifest,
    options: &Options,
    layers: &Layers,
    blobstore: &Blobstore,
) -> Result<Artifact, Error> {
    for rootfs in &mut manifest.rootfs {
        rootfs.layers = once(std::mem::take(&mut rootfs.layers));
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
        // In the manifest, too: the same layers for another app, or to be run, are another image.
        for meta in [&mut meta, &mut manifest.meta] {
            meta.insert(BUILDS_OF.to_owned(), app.clone());
        }
    }
    let (id, text) = (manifest.id(), manifest.canonical_json());
    let name = format!("{IMAGES}/{id}.json");
    let size = i64::try_from(text.len()).unwrap_or(i64::MAX);
    blobstore.put(&name, text.into()).await.map_err(Error::request("store the image's manifest"))?;
    Ok(Artifact {
        kind: "flynn".into(),
        uri: blobstore.url(&name),
        meta,
        manifest: Some(manifest),
        hashes: [("sha512_256".to_owned(), id)].into(),
        size,
        // The braces stay as they are.
        layer_url_template: format!("{}/{{id}}.squashfs", blobstore.url(FOLDER)),
        ..Artifact::default()
    })
}

/// Each layer only where it counts: at the top of what it is on. An overlay has no file system twice.
fn once(layers: Vec<ImageLayer>) -> Vec<ImageLayer> {
    let mut seen = HashSet::new();
    let mut kept: Vec<_> = layers.into_iter().rev().filter(|layer| seen.insert(layer.id.clone())).collect();
    kept.reverse();
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_that_is_there_twice_is_mounted_once() {
        let layers = ["a", "b", "a", "c"].map(|id| ImageLayer { id: id.into(), ..ImageLayer::default() });
        let ids: Vec<_> = once(layers.to_vec()).into_iter().map(|layer| layer.id).collect();
        assert_eq!(ids, ["b", "a", "c"]);
    }
}
