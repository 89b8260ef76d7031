//! An image belongs to its uploader and to the apps that run it. The platform's images are for everybody.

use std::collections::BTreeSet;

use flynn_store as store;
use flynn_store::{ArtifactUuid, Change, Error, Result, forbidden};
use flynn_types::access::Action;
use flynn_types::controller::App;
use flynn_types::host::META_SYSTEM_IMAGE;
use flynn_types::image::{Artifact, artifact_meta};
use sqlx::PgConnection;

use crate::auth::Caller;

/// The id of such a layer is the hash of its file.
pub const SLUG_LAYERS: &str = "http://blobstore.discoverd/slugs/layers/{id}.squashfs";
/// The id of such a layer is the hash of the archive from which the image receiver has built it.
pub const IMAGE_LAYERS: &str = "http://blobstore.discoverd/tarreceive/layers/{id}.squashfs";

pub fn is_layer_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

async fn is_own_or_public(sql: &mut PgConnection, caller: &Caller, artifact: &Artifact) -> Result<bool> {
    Ok(caller.is_admin()
        || artifact.meta.contains_key(META_SYSTEM_IMAGE)
        || store::artifact::is_upload_of(sql, ArtifactUuid::parse(&artifact.id)?, &caller.name).await?)
}

/// A manifest has the image's variables and is enough to run it, so a viewer gets only the artifact's id and type.
pub async fn read(sql: &mut PgConnection, caller: &Caller, id: ArtifactUuid) -> Result<Artifact> {
    let artifact = store::artifact::get(sql, id).await?;
    if is_own_or_public(sql, caller, &artifact).await? {
        return Ok(artifact);
    }

    let owners = store::access::of_artifacts(sql, &[id]).await?;
    if owners.iter().any(|owner| caller.may(Action::Reveal, owner) || caller.may(Action::Deploy, owner)) {
        Ok(artifact)
    } else if owners.iter().any(|owner| caller.may(Action::Read, owner)) {
        Ok(Artifact { id: artifact.id, kind: artifact.kind, created_at: artifact.created_at, ..Artifact::default() })
    } else {
        Err(Error::Concealed)
    }
}

/// Fails if a release of `app` with these artifacts would copy code out of an app that the caller may not enter.
pub(crate) async fn check_usable(
    sql: &mut PgConnection,
    caller: &Caller,
    app: &App,
    ids: &[ArtifactUuid],
) -> Result<()> {
    for artifact in store::artifact::get_all(sql, ids).await? {
        if is_own_or_public(sql, caller, &artifact).await? {
            continue;
        }
        let owners = store::access::of_artifacts(sql, &[ArtifactUuid::parse(&artifact.id)?]).await?;
        if !owners.iter().any(|owner| owner.app.id == app.id || caller.may(Action::Run, owner)) {
            return Err(forbidden(&format!(
                "the image {} belongs to an app in which you may not run commands",
                artifact.id
            )));
        }
    }
    Ok(())
}

/// Hosts fetch the addresses in an artifact and cache layers by id, and the worker deletes those files with the release. So
/// only an administrator's artifact may name anything but the receivers' files.
pub fn confine(artifact: &mut Artifact) -> Result<()> {
    let refusal =
        || forbidden("only cluster administrators may create an image from other files: use flynn docker push");
    let is_slug = artifact.layer_url_template == SLUG_LAYERS;
    let is_stored = artifact.kind == "flynn" && (is_slug || artifact.layer_url_template == IMAGE_LAYERS);
    let manifest = artifact.manifest.as_ref().filter(|_| is_stored).ok_or_else(refusal)?;

    for layer in manifest.rootfs.iter().flat_map(|rootfs| &rootfs.layers) {
        let is_verified = !is_slug || layer.hashes.get("sha512_256") == Some(&layer.id);
        if !is_verified || !is_layer_id(&layer.id) || layer.meta.get("tar.layer_id").is_some_and(|id| *id != layer.id) {
            return Err(refusal());
        }
    }

    let folder = if is_slug { "slugs" } else { "tarreceive" };
    artifact.uri = format!("http://blobstore.discoverd/{folder}/images/{}.json", manifest.id());
    artifact.meta.retain(|key, _| key != META_SYSTEM_IMAGE && key != artifact_meta::BUILDS_OF);
    Ok(())
}

/// Returns the URLs of the blob store files that are unused once these artifacts are deleted.
pub async fn unused_files(change: &mut Change, artifacts: &[Artifact]) -> Result<BTreeSet<String>> {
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
