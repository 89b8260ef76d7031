//! The objects of one repository, in the layout that restic reads from a bucket by itself.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use flynn_archive::Key;
use flynn_types::backup::Destination;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{GetOptions, ObjectStoreExt as _};
use sha2::{Digest as _, Sha256};

use super::Snapshot;
use crate::bucket::store_error;
use crate::{Bucket, names, streams};

/// A terabyte has about 60,000 objects.
const MAX_CONCURRENT_DELETIONS: usize = 8;

#[derive(Clone)]
pub struct Repository {
    pub(super) bucket: Bucket,
    pub(super) folder: String,
    pub(super) password: String,
}

impl Repository {
    /// Sends no request yet. `folder` is one of [`names::repository`].
    pub fn open(destination: &Destination, folder: &str) -> io::Result<Self> {
        if !names::is_repository(folder) {
            return Err(io::Error::other(format!("{folder:?} is not the folder of a repository")));
        }
        let password = password(destination.key.expose(), folder);
        Ok(Self { bucket: Bucket::open_for_transfers(destination)?, folder: folder.to_owned(), password })
    }

    pub async fn has(&self, snapshot: &Snapshot) -> io::Result<bool> {
        for name in snapshot.required_objects() {
            if self.bucket.size_of(&name).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Deletes the whole repository.
    pub async fn delete(&self) -> io::Result<()> {
        let deletions = stream::iter(self.bucket.list(&self.folder).await?).map(|name| {
            let bucket = self.bucket.clone();
            async move { bucket.delete(&name).await }
        });
        deletions.buffer_unordered(MAX_CONCURRENT_DELETIONS).try_collect().await
    }
}

/// restic encrypts its objects itself, so these pass them on as they are.
impl Bucket {
    pub(super) async fn size_of(&self, name: &str) -> io::Result<Option<u64>> {
        match self.store.head(&name.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => Ok(Some(found.map_err(store_error)?.size)),
        }
    }

    pub(super) async fn sizes_in(&self, folder: &str) -> io::Result<Vec<(String, u64)>> {
        let objects = self.store.list(Some(&folder.into()));
        objects.map_ok(|object| (object.location.to_string(), object.size)).try_collect().await.map_err(store_error)
    }

    pub(super) async fn read_plain(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
        let object = self.store.get_opts(&name.into(), options).await.map_err(store_error)?;
        object.bytes().await.map_err(store_error)
    }

    /// Sends one request, because the content is in memory anyway.
    pub(super) async fn write_plain(&self, name: &str, content: Bytes) -> io::Result<()> {
        let part_bytes = content.len() + 1;
        Box::pin(self.uploader.upload(&name.into(), streams::from_bytes(content), part_bytes)).await
    }
}

/// The manual has the same rule as a command. A password reveals neither the key nor the password of another repository.
fn password(key_file: &str, folder: &str) -> String {
    let key = key_file.lines().map(str::trim).find(|line| line.parse::<Key>().is_ok()).unwrap_or_default();
    hex::encode(Sha256::digest(format!("{} {folder}\n", key.to_ascii_uppercase())))
}
