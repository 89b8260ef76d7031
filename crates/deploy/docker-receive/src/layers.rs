//! Layers in the blob store: the squashfs, and what is known of it.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use flynn_blobstore_client::Blobstore;
use flynn_layer::{Accounts, Converted, Tar};
use flynn_types::image::{ImageLayer, LAYER_TYPE};
use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedMutexGuard, Semaphore};
use tokio_util::io::{StreamReader, SyncIoBridge};
use tracing::info;

use crate::error::Error;

/// Where layers are; the controller deletes them there.
pub(crate) const FOLDER: &str = "/tarreceive/layers";
/// `meta` of layers that were made here: the controller deletes their descriptions by it.
const TAR_ID: &str = "tar.layer_id";
/// Layers that are converted at the same time: each takes two processors.
const CONVERSIONS: usize = 2;

/// `<id>.json`: the layer as images name it, and what only this service wants to know.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stored {
    #[serde(flatten)]
    pub(crate) layer: ImageLayer,
    pub(crate) accounts: Accounts,
}

pub(crate) struct Layers {
    blobstore: Blobstore,
    /// For layers on their way.
    folder: PathBuf,
    conversions: Semaphore,
    /// Whoever sends a layer that another one is sending waits for that.
    ids: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Layers {
    pub(crate) fn new(blobstore: Blobstore, folder: PathBuf) -> Self {
        Self { blobstore, folder, conversions: Semaphore::new(CONVERSIONS), ids: Mutex::default() }
    }

    /// A layer whose squashfs is there, too.
    pub(crate) async fn find(&self, id: &str) -> Result<Option<Stored>, Error> {
        let found = self.blobstore.get(&format!("{FOLDER}/{id}.json")).await;
        let Some(mut file) = found.map_err(Error::request("look for the layer"))? else { return Ok(None) };
        let mut text = Vec::new();
        while let Some(piece) = file.bytes.next().await {
            text.extend_from_slice(&piece.map_err(Error::request("read of the layer"))?);
        }
        let stored = serde_json::from_slice(&text).map_err(|err| Error::Stored { what: format!("layer {id}"), err })?;
        let squashfs = self.blobstore.version(&format!("{FOLDER}/{id}.squashfs")).await;
        let squashfs = squashfs.map_err(Error::request("look for the layer's squashfs"))?;
        Ok(squashfs.map(|_| stored))
    }

    /// Takes a layer in, unless it is there already.
    pub(crate) async fn receive(
        &self,
        id: &str,
        body: impl Stream<Item = std::io::Result<Bytes>> + Send + Unpin + 'static,
    ) -> Result<Stored, Error> {
        let reader = SyncIoBridge::new(StreamReader::new(body));
        let folder = self.folder.clone();
        let tar = blocking(move || Tar::receive(reader, &folder)).await??;
        if tar.id.hex() != id {
            return Err(Error::Mismatch { wanted: id.to_owned(), found: tar.id });
        }
        let _turn = self.turn(id).await;
        if let Some(stored) = self.find(id).await? {
            return Ok(stored);
        }
        self.convert(id, tar).await
    }

    async fn convert(&self, id: &str, mut tar: Tar) -> Result<Stored, Error> {
        let folder = tempfile::tempdir_in(&self.folder).map_err(Error::Disk)?;
        let out = folder.path().join("squashfs");
        let Converted { sha512_256, length, accounts } = {
            let _slot = self.conversions.acquire().await.map_err(|_| Error::Ending)?;
            let out = out.clone();
            blocking(move || tar.convert(&out)).await??
        };
        let layer = ImageLayer {
            id: id.to_owned(),
            kind: LAYER_TYPE.into(),
            length: i64::try_from(length).unwrap_or(i64::MAX),
            hashes: [("sha512_256".to_owned(), sha512_256)].into(),
            meta: [(TAR_ID.to_owned(), id.to_owned())].into(),
        };
        self.blobstore.put_file(&format!("{FOLDER}/{id}.squashfs"), &out).await?;
        let stored = Stored { layer, accounts };
        let text = serde_json::to_vec(&stored).map_err(|err| Error::Stored { what: format!("layer {id}"), err })?;
        let put = self.blobstore.put(&format!("{FOLDER}/{id}.json"), text.into()).await;
        put.map_err(Error::request("store what is known of the layer"))?;
        info!(layer = id, size_bytes = length, "layer stored");
        Ok(stored)
    }

    async fn turn(&self, id: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut ids = self.ids.lock();
            ids.retain(|_, lock| lock.strong_count() > 0);
            match ids.get(id).and_then(Weak::upgrade) {
                Some(lock) => lock,
                None => {
                    let lock = Arc::new(tokio::sync::Mutex::new(()));
                    ids.insert(id.to_owned(), Arc::downgrade(&lock));
                    lock
                }
            }
        };
        lock.lock_owned().await
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Error::Ending)
}
