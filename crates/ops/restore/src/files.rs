//! Copies files between blob stores.

use std::io;

use flynn_blobstore_client::Blobstore;
use futures_util::StreamExt as _;

use crate::error::{Result, ResultExt as _, failure};

/// The old cluster's bucket may be slow or briefly unreachable.
const MAX_ATTEMPTS: usize = 3;

/// Copies a file unless the destination has the same version.
pub(crate) async fn copy(from: &Blobstore, name: &str, to: &Blobstore, new_name: &str) -> Result<()> {
    let mut attempts = 1;
    loop {
        match try_copy(from, name, to, new_name).await {
            Err(_) if attempts < MAX_ATTEMPTS => attempts += 1,
            done => return done,
        }
    }
}

async fn try_copy(from: &Blobstore, name: &str, to: &Blobstore, new_name: &str) -> Result<()> {
    let copying = || format!("copy file {name}");
    let version = from.version(name).await.with_context(copying)?;
    if version.is_some() && version == to.version(new_name).await.with_context(copying)? {
        return Ok(());
    }
    let file = from.get(name).await.with_context(copying)?;
    let file = file.ok_or_else(|| failure(format!("the backup lacks the file {name}")))?;
    to.put_stream(new_name, file.bytes.map(|bytes| bytes.map_err(io::Error::other))).await.with_context(copying)
}
