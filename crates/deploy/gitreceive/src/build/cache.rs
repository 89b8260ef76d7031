//! What earlier builds of an app by its Dockerfile have done, so that later ones need not do it again.

use std::collections::BTreeMap;

use flynn_blobstore_client::Blobstore;
use flynn_controller_client::ClientError;
use flynn_types::image::ImageLayer;
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};

use crate::build::log_store;

/// Most states that a build which failed adds to those of earlier ones.
const MOST: usize = 500;

/// States of files by the keys of [`flynn_dockerfile::StagePlan`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BuildCache {
    /// Their layers, bottom first.
    pub(crate) layers: BTreeMap<String, Vec<ImageLayer>>,
    /// Digests, by their paths, of the files that later parts copy of them. The files are kept, too.
    pub(crate) given: BTreeMap<String, BTreeMap<String, String>>,
    /// The layer with the program of the jobs.
    pub(crate) program: Option<ImageLayer>,
}

/// Where the blob store has all of this, for nobody else, and as long as there is the app.
fn folder(app_id: &str) -> String {
    format!("{}/steps", log_store::folder(app_id))
}

/// Where it has the files that are copied of a state.
pub(crate) fn files(app_id: &str, key: &str) -> String {
    format!("{}/{key}.tar", folder(app_id))
}

fn list(app_id: &str) -> String {
    format!("{}/known.json", folder(app_id))
}

impl BuildCache {
    /// Nothing, where what is there cannot be read: the steps are done again.
    pub(crate) async fn read(blobstore: &Blobstore, app_id: &str) -> Self {
        let read = async {
            let Some(mut file) = blobstore.get(&list(app_id)).await? else { return Ok(Self::default()) };
            let mut text = Vec::new();
            while let Some(piece) = file.bytes.next().await.transpose()? {
                text.extend_from_slice(&piece);
            }
            Ok::<_, ClientError>(serde_json::from_slice(&text).unwrap_or_default())
        };
        read.await.unwrap_or_else(|err| {
            tracing::warn!(%err, app_id, "what earlier builds have done is not known");
            Self::default()
        })
    }

    /// What the next build shall know after one that has not come to its end.
    pub(crate) fn with(mut self, before: &Self) -> Self {
        if self.layers.len() + before.layers.len() <= MOST {
            for (key, layers) in &before.layers {
                self.layers.entry(key.clone()).or_insert_with(|| layers.clone());
            }
            for (key, given) in &before.given {
                self.given.entry(key.clone()).or_insert_with(|| given.clone());
            }
        }
        self
    }

    /// Stores it in place of what was known before, whose files go where they are not needed any more.
    pub(crate) async fn write(&self, blobstore: &Blobstore, app_id: &str, before: &Self) -> Result<(), ClientError> {
        let text = serde_json::to_vec(self).unwrap_or_default();
        blobstore.put(&list(app_id), text.into()).await?;
        for key in before.given.keys().filter(|key| !self.given.contains_key(*key)) {
            blobstore.delete(&files(app_id, key)).await?;
        }
        Ok(())
    }

    /// All layers, each once.
    pub(crate) fn all_layers(&self) -> Vec<ImageLayer> {
        let layers = self.layers.values().flatten().chain(&self.program).map(|layer| (&layer.id, layer));
        layers.collect::<BTreeMap<_, _>>().into_values().cloned().collect()
    }
}
