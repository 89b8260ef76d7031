//! Uploads an object in parts, with the checksums that a bucket with Object Lock requires.
//!
//! Amazon always gets checksums. Some compatible stores refuse them, so those get them only once they have asked. The first
//! part stays in memory until the store has accepted it. The client retries each request that fails for a moment.

use std::io;
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use flynn_types::backup::Destination;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt as _, WriteMultipart};

use crate::bucket::store_error;
use crate::providers::{self, Retries};
use crate::streams::{self, Chunks};

const MAX_CONCURRENT_PARTS: usize = 2;

pub(crate) struct Uploader {
    destination: Destination,
    retries: Retries,
    store: Arc<dyn ObjectStore>,
    /// Is set once the store has accepted checksums after asking for them.
    store_with_checksums: OnceLock<Arc<dyn ObjectStore>>,
}

/// The start of an object.
struct FirstPart {
    bytes: Bytes,
    is_whole: bool,
}

impl Uploader {
    pub(crate) fn new(destination: Destination, retries: Retries, store: Arc<dyn ObjectStore>) -> Self {
        Self { destination, retries, store, store_with_checksums: OnceLock::new() }
    }

    /// The object appears only if the stream ends without an error.
    pub(crate) async fn upload(&self, path: &Path, data: Chunks, part_bytes: usize) -> io::Result<()> {
        let (first, mut rest) = split_first_part(data, part_bytes).await?;
        let Some(upload) = self.begin(path, &first).await? else { return Ok(()) };
        drop(first);

        let mut upload = WriteMultipart::new_with_chunk_size(upload, part_bytes);
        match send_rest(&mut upload, &mut rest).await {
            Ok(()) => upload.finish().await.map(drop).map_err(store_error),
            Err(err) => {
                let _ = upload.abort().await; // a rule of the bucket removes what is left
                Err(err)
            }
        }
    }

    async fn begin(&self, path: &Path, first: &FirstPart) -> io::Result<Option<Box<dyn MultipartUpload>>> {
        let store = self.store_with_checksums.get().unwrap_or(&self.store);
        match send_first_part(store, path, first).await {
            Err(err) if asks_for_checksum(&err) => {
                let store = providers::connect_with_checksums(&self.destination, self.retries)?;
                let upload = send_first_part(&store, path, first).await.map_err(store_error)?;
                self.store_with_checksums.get_or_init(|| store);
                Ok(upload)
            }
            sent => sent.map_err(store_error),
        }
    }
}

async fn split_first_part(data: Chunks, part_bytes: usize) -> io::Result<(FirstPart, Chunks)> {
    let (mut data, mut start) = (data.fuse(), BytesMut::new());
    while start.len() <= part_bytes
        && let Some(chunk) = data.try_next().await?
    {
        start.extend_from_slice(&chunk);
    }

    // Some stores want all parts but the last to have the same size. The copy lets go of the first part's memory.
    let excess = start.split_off(part_bytes.min(start.len())).to_vec();
    let first = FirstPart { bytes: start.freeze(), is_whole: excess.is_empty() };
    Ok((first, streams::from_bytes(excess).chain(data).boxed()))
}

/// Returns `None` if the object is complete.
async fn send_first_part(
    store: &Arc<dyn ObjectStore>,
    path: &Path,
    first: &FirstPart,
) -> object_store::Result<Option<Box<dyn MultipartUpload>>> {
    if first.is_whole {
        return store.put(path, first.bytes.clone().into()).await.map(|_| None);
    }

    let mut upload = store.put_multipart(path).await?;
    if let Err(err) = upload.put_part(first.bytes.clone().into()).await {
        let _ = upload.abort().await; // a rule of the bucket removes what is left
        return Err(err);
    }
    Ok(Some(upload))
}

async fn send_rest(upload: &mut WriteMultipart, rest: &mut Chunks) -> io::Result<()> {
    while let Some(chunk) = rest.try_next().await? {
        upload.wait_for_capacity(MAX_CONCURRENT_PARTS).await.map_err(store_error)?;
        upload.put(chunk);
    }
    Ok(())
}

/// The stores share no code for this. Their messages name `Content-MD5`, for which they also take a checksum of SHA-256.
fn asks_for_checksum(err: &object_store::Error) -> bool {
    let message = err.to_string().to_lowercase();
    ["content-md5", "contentmd5", "x-amz-checksum"].iter().any(|words| message.contains(words))
}
