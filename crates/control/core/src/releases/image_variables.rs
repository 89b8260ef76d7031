//! Lets the variables that came from an image follow a new image, for a caller who cannot see their values.
//!
//! `flynn docker push` copies an image's variables into the release. At the next push, it replaces those that nobody has changed
//! since. A deploy token cannot tell which those are, and sends them all back hidden.

use std::collections::BTreeMap;

use flynn_store::{self as store, ArtifactUuid, Result};
use flynn_types::access::HIDDEN;
use flynn_types::controller::Release;
use flynn_types::image::DEFAULT_ENTRYPOINT;
use sqlx::PgConnection;

/// Replaces each hidden variable that still has the value of the present image by that of the new image, or removes it.
pub(super) async fn follow_new_image(sql: &mut PgConnection, release: &mut Release, present: &Release) -> Result<()> {
    let old = variables_of_image(sql, present).await?;
    let mut new = variables_of_image(sql, release).await?;
    for (name, value) in old {
        let is_hidden = release.env.get(&name).is_some_and(|sent| sent == HIDDEN);
        if is_hidden && present.env.get(&name) == Some(&value) {
            release.env.remove(&name);
            release.env.extend(new.remove_entry(&name));
        }
    }
    Ok(())
}

async fn variables_of_image(sql: &mut PgConnection, release: &Release) -> Result<BTreeMap<String, String>> {
    let [id] = &release.artifact_ids[..] else { return Ok(BTreeMap::new()) };
    let artifact = store::artifact::get_all(sql, &[ArtifactUuid::parse(id)?]).await?.pop();

    let manifest = artifact.and_then(|artifact| artifact.manifest);
    let entrypoint = manifest.as_ref().and_then(|manifest| manifest.entrypoint(DEFAULT_ENTRYPOINT));
    Ok(entrypoint.map(|entrypoint| entrypoint.env.clone()).unwrap_or_default())
}
