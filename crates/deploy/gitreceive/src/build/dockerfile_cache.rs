//! Caches the results of an app's Dockerfile steps between builds.

use std::collections::BTreeMap;

use flynn_blobstore_client::Blobstore;
use flynn_controller_client::ClientError;
use flynn_types::id::AppId;
use flynn_types::image::ImageLayer;
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};

use crate::build::log_store;

/// After a failed build, the old entries are retained only if the total stays within this limit.
const MAX_ENTRIES: usize = 500;

/// Step results by the cache keys of [`flynn_dockerfile::StagePlan`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BuildCache {
    /// The layers after each step, bottom first.
    pub(crate) layers: BTreeMap<String, Vec<ImageLayer>>,
    /// The digests, by path, of the files that later stages copy. The files are stored too.
    #[serde(rename = "given")]
    pub(crate) outputs: BTreeMap<String, BTreeMap<String, String>>,
    /// The layer with the builder binary.
    pub(crate) program: Option<ImageLayer>,
}

/// Returns the cache's private directory in the blob store, which is deleted with the app.
fn dir(app_id: &AppId) -> String {
    format!("{}/steps", log_store::dir(app_id))
}

/// Returns the blob that holds a stage's outputs.
pub(crate) fn outputs_blob(app_id: &AppId, key: &str) -> String {
    format!("{}/{key}.tar", dir(app_id))
}

fn index_blob(app_id: &AppId) -> String {
    format!("{}/known.json", dir(app_id))
}

impl BuildCache {
    /// Returns an empty cache if the stored one is unreadable, so that all steps run again.
    pub(crate) async fn read(blobstore: &Blobstore, app_id: &AppId) -> Self {
        let read = async {
            let Some(mut file) = blobstore.get(&index_blob(app_id)).await? else { return Ok(Self::default()) };
            let mut text = Vec::new();
            while let Some(chunk) = file.bytes.next().await.transpose()? {
                text.extend_from_slice(&chunk);
            }
            Ok::<_, ClientError>(serde_json::from_slice(&text).unwrap_or_default())
        };
        read.await.unwrap_or_else(|err| {
            tracing::warn!(%err, %app_id, "cannot read the build cache: running all steps");
            Self::default()
        })
    }

    /// Adds the entries of the previous cache, which a failed build may not have reached.
    pub(crate) fn merge(mut self, previous: &Self) -> Self {
        if self.layers.len() + previous.layers.len() <= MAX_ENTRIES {
            for (key, layers) in &previous.layers {
                self.layers.entry(key.clone()).or_insert_with(|| layers.clone());
            }
            for (key, outputs) in &previous.outputs {
                self.outputs.entry(key.clone()).or_insert_with(|| outputs.clone());
            }
        }
        self
    }

    /// Replaces the previous cache and deletes the outputs that only it refers to.
    pub(crate) async fn write(
        &self,
        blobstore: &Blobstore,
        app_id: &AppId,
        previous: &Self,
    ) -> Result<(), ClientError> {
        let text = serde_json::to_vec(self).unwrap_or_default();
        blobstore.put(&index_blob(app_id), text.into()).await?;
        for key in previous.outputs.keys().filter(|key| !self.outputs.contains_key(*key)) {
            blobstore.delete(&outputs_blob(app_id, key)).await?;
        }
        Ok(())
    }

    /// Returns all layers without duplicates.
    pub(crate) fn all_layers(&self) -> Vec<ImageLayer> {
        let layers = self.layers.values().flatten().chain(&self.program).map(|layer| (&layer.id, layer));
        layers.collect::<BTreeMap<_, _>>().into_values().cloned().collect()
    }
}
