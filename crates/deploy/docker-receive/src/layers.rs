//! Stores each layer in the blob store as a squashfs and a JSON description.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use flynn_blobstore_client::Blobstore;
use flynn_layer::{Accounts, ConvertedLayer, Tar};
use flynn_tasks::blocking;
use flynn_types::image::{ImageLayer, LAYER_TYPE};
use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedMutexGuard, Semaphore};
use tokio_util::io::{StreamReader, SyncIoBridge};
use tracing::info;

use crate::error::Error;

/// The layers' directory in the blob store. The controller deletes layers there.
pub(crate) const LAYERS_DIR: &str = "/tarreceive/layers";
/// The `meta` key of converted layers. The controller uses it to delete their descriptions.
const TAR_ID: &str = "tar.layer_id";
/// Limits concurrent conversions: each uses two CPUs.
const MAX_CONVERSIONS: usize = 2;

/// `<id>.json`: the layer's manifest entry, and its users and groups.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredLayer {
    #[serde(flatten)]
    pub(crate) layer: ImageLayer,
    pub(crate) accounts: Accounts,
}

pub(crate) struct Layers {
    blobstore: Blobstore,
    /// For temporary files.
    dir: PathBuf,
    max_bytes: u64,
    conversions: Semaphore,
    /// One lock per layer id, so that concurrent uploads convert a layer once.
    locks: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Layers {
    pub(crate) fn new(blobstore: Blobstore, dir: PathBuf, max_bytes: u64) -> Self {
        Self { blobstore, dir, max_bytes, conversions: Semaphore::new(MAX_CONVERSIONS), locks: Mutex::default() }
    }

    /// Returns a layer if both its description and its squashfs exist.
    pub(crate) async fn find(&self, id: &str) -> Result<Option<StoredLayer>, Error> {
        let found = self.blobstore.get(&format!("{LAYERS_DIR}/{id}.json")).await;
        let Some(mut file) = found.map_err(Error::request("look for the layer"))? else { return Ok(None) };
        let mut text = Vec::new();
        while let Some(chunk) = file.bytes.next().await {
            text.extend_from_slice(&chunk.map_err(Error::request("read the layer's description"))?);
        }
        let stored =
            serde_json::from_slice(&text).map_err(|err| Error::Corrupt { what: format!("layer {id}"), err })?;
        let squashfs = self.blobstore.version(&format!("{LAYERS_DIR}/{id}.squashfs")).await;
        let squashfs = squashfs.map_err(Error::request("look for the layer's squashfs"))?;
        Ok(squashfs.map(|_| stored))
    }

    /// Verifies a layer, and converts and stores it unless it exists.
    pub(crate) async fn receive(
        &self,
        id: &str,
        body: impl Stream<Item = std::io::Result<Bytes>> + Send + Unpin + 'static,
    ) -> Result<StoredLayer, Error> {
        let reader = SyncIoBridge::new(StreamReader::new(body));
        let (dir, max_bytes) = (self.dir.clone(), self.max_bytes);
        let tar = blocking(move || Tar::receive_at_most(reader, &dir, max_bytes))
            .await
            .map_err(|_| Error::ShuttingDown)??;
        if tar.id.hex() != id {
            return Err(Error::Mismatch { expected: id.to_owned(), found: tar.id });
        }
        let _lock = self.lock_layer(id).await;
        if let Some(stored) = self.find(id).await? {
            return Ok(stored);
        }
        self.convert(id, tar).await
    }

    async fn convert(&self, id: &str, mut tar: Tar) -> Result<StoredLayer, Error> {
        let dir = tempfile::tempdir_in(&self.dir).map_err(Error::Disk)?;
        let out = dir.path().join("squashfs");
        let ConvertedLayer { sha512_256, length, accounts } = {
            let _slot = self.conversions.acquire().await.map_err(|_| Error::ShuttingDown)?;
            let out = out.clone();
            blocking(move || tar.convert(&out)).await.map_err(|_| Error::ShuttingDown)??
        };
        let layer = ImageLayer {
            id: id.to_owned(),
            kind: LAYER_TYPE.into(),
            length: i64::try_from(length).unwrap_or(i64::MAX),
            hashes: [("sha512_256".to_owned(), sha512_256)].into(),
            meta: [(TAR_ID.to_owned(), id.to_owned())].into(),
        };
        self.blobstore.put_file(&format!("{LAYERS_DIR}/{id}.squashfs"), &out).await?;
        let stored = StoredLayer { layer, accounts };
        let text = serde_json::to_vec(&stored).map_err(|err| Error::Corrupt { what: format!("layer {id}"), err })?;
        let put = self.blobstore.put(&format!("{LAYERS_DIR}/{id}.json"), text.into()).await;
        put.map_err(Error::request("store the layer's description"))?;
        info!(layer = id, size_bytes = length, "layer stored");
        Ok(stored)
    }

    async fn lock_layer(&self, id: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            match locks.get(id).and_then(Weak::upgrade) {
                Some(lock) => lock,
                None => {
                    let lock = Arc::new(tokio::sync::Mutex::new(()));
                    locks.insert(id.to_owned(), Arc::downgrade(&lock));
                    lock
                }
            }
        };
        lock.lock_owned().await
    }
}
