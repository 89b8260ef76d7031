//! Released items of `flynn_blobstore_client`.

use crate::has_type;
use bytes::Bytes;
use flynn_blobstore_client::{Blobstore, DISCOVERED, PutError};
use flynn_http::{ClientError, Download};
use futures_util::Stream;
use std::fmt::{Debug, Display};
use std::path::Path;

const _: &str = DISCOVERED;

fn put_error_variants(this: PutError) {
    match this {
        PutError::Read { path, source } => has_type::<(String, std::io::Error)>((path, source)),
        PutError::Request(first) => has_type::<ClientError>(first),
    }
}
implements!(PutError: Send + Sync + Debug + std::error::Error + Display + From<ClientError>);

fn blobstore_new(base: &str, key: Option<&str>) -> Blobstore {
    Blobstore::new(base, key)
}
fn blobstore_url(this: &Blobstore, name: &str) -> String {
    Blobstore::url(this, name)
}
async fn blobstore_get(this: &Blobstore, name: &str) -> Result<Option<Download>, ClientError> {
    Blobstore::get(this, name).await
}
async fn blobstore_version(this: &Blobstore, name: &str) -> Result<Option<String>, ClientError> {
    Blobstore::version(this, name).await
}
async fn blobstore_put(this: &Blobstore, name: &str, content: Bytes) -> Result<(), ClientError> {
    Blobstore::put(this, name, content).await
}
async fn blobstore_replace(
    this: &Blobstore,
    name: &str,
    version: Option<&str>,
    content: Bytes,
) -> Result<bool, ClientError> {
    Blobstore::replace(this, name, version, content).await
}
async fn blobstore_put_file(this: &Blobstore, name: &str, path: &Path) -> Result<(), PutError> {
    Blobstore::put_file(this, name, path).await
}
async fn blobstore_put_stream(
    this: &Blobstore,
    name: &str,
    content: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
) -> Result<(), ClientError> {
    Blobstore::put_stream(this, name, content).await
}
async fn blobstore_delete(this: &Blobstore, name: &str) -> Result<(), ClientError> {
    Blobstore::delete(this, name).await
}
async fn blobstore_list(this: &Blobstore, folder: &str) -> Result<Vec<String>, ClientError> {
    Blobstore::list(this, folder).await
}
implements!(Blobstore: Send + Sync + Clone + Debug);
