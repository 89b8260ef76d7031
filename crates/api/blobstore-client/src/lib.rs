//! The client of the blob store (`docs/internals/storage.md`).
//!
//! Names are paths, such as `/repos/one.tar`. Most files can be read without a key; everything else needs
//! `BLOBSTORE_KEY`.
//!
//! **Invariant:** contents are streamed, unless the caller already has them in memory. **Invariant:** readers get the
//! old content until the new one is complete.

#![forbid(unsafe_code)]

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use flynn_http_client::{Backoff, Client, ClientError, Download, path_segment};
use futures_util::Stream;
use http::Method;
use http::header::{CONTENT_TYPE, ETAG, HeaderMap, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use tokio::time::Instant;
use tokio_util::io::ReaderStream;

/// The blob store's URL inside the cluster.
pub const DISCOVERED: &str = "http://blobstore.discoverd";
/// Requests are retried for longer than a database failover takes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Files are read in chunks of this size.
const CHUNK_SIZE: usize = 256 << 10;

/// Why a file could not be written.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    #[error("read {path}")]
    Read { path: String, source: io::Error },
    #[error(transparent)]
    Request(#[from] ClientError),
}

/// A client of a blob store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Blobstore {
    http: Client,
}

impl Blobstore {
    /// Creates a client for `base`, such as [`DISCOVERED`]. If `key` is a comma-separated list, the first one is used.
    pub fn new(base: &str, key: Option<&str>) -> Self {
        let http = Client::new(base)
            .with_connect_retry_timeout(RETRY_TIMEOUT)
            .with_retry_timeout(RETRY_TIMEOUT)
            .with_timeout(RETRY_TIMEOUT);
        let key = key.and_then(|keys| keys.split(',').map(str::trim).find(|key| !key.is_empty()));
        Self { http: key.map_or_else(|| http.clone(), |key| http.clone().with_basic_auth(key)) }
    }

    /// Returns a file's URL.
    pub fn url(&self, name: &str) -> String {
        format!("{}{}", self.http.base(), escaped(name))
    }

    /// Opens a file, if there is one of that name.
    pub async fn get(&self, name: &str) -> Result<Option<Download>, ClientError> {
        found(self.http.open(&escaped(name), &HeaderMap::new()).await)
    }

    /// Returns a file's ETag, or `None` if the file does not exist.
    pub async fn version(&self, name: &str) -> Result<Option<String>, ClientError> {
        let headers = found(self.http.head(&escaped(name)).await)?;
        Ok(headers.and_then(|headers| Some(headers.get(ETAG)?.to_str().ok()?.to_owned())))
    }

    /// Creates or replaces a file with bytes from memory.
    pub async fn put(&self, name: &str, content: Bytes) -> Result<(), ClientError> {
        self.put_bytes(name, &headers(), content).await
    }

    /// Replaces the file if it still has this [`Blobstore::version`], or creates a missing one. Returns `false` if the
    /// file has changed, possibly through an attempt of this call whose response was lost.
    pub async fn replace(&self, name: &str, version: Option<&str>, content: Bytes) -> Result<bool, ClientError> {
        let condition = match version {
            Some(version) => HeaderValue::from_str(version).map(|version| (IF_MATCH, version)),
            None => Ok((IF_NONE_MATCH, HeaderValue::from_static("*"))),
        };
        // A version that is not a valid header value cannot match.
        let Ok(condition) = condition else { return Ok(false) };
        let mut headers = headers();
        headers.extend([condition]);
        match self.put_bytes(name, &headers, content).await {
            Err(err) if err.status() == Some(412) => Ok(false),
            done => done.map(|()| true),
        }
    }

    async fn put_bytes(&self, name: &str, headers: &HeaderMap, content: Bytes) -> Result<(), ClientError> {
        let content = move || {
            let content = content.clone();
            async { Ok::<_, ClientError>(futures_util::stream::iter([Ok(content)])) }
        };
        self.put_with_retries(name, headers, content).await
    }

    /// Creates or replaces a file with a local one.
    pub async fn put_file(&self, name: &str, path: &Path) -> Result<(), PutError> {
        let open = || async {
            let opened = tokio::fs::File::open(path).await;
            let file = opened.map_err(|source| PutError::Read { path: path.display().to_string(), source })?;
            Ok::<_, PutError>(ReaderStream::with_capacity(file, CHUNK_SIZE))
        };
        self.put_with_retries(name, &headers(), open).await
    }

    /// Creates or replaces a file from a stream, without retries. A stream error leaves the file unchanged.
    pub async fn put_stream(
        &self,
        name: &str,
        content: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), ClientError> {
        self.http.upload(Method::PUT, &escaped(name), &headers(), content).await.map(drop)
    }

    async fn put_with_retries<S, F, E>(&self, name: &str, headers: &HeaderMap, content: impl Fn() -> F) -> Result<(), E>
    where
        S: Stream<Item = io::Result<Bytes>> + Send + 'static,
        F: Future<Output = Result<S, E>>,
        E: From<ClientError>,
    {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        loop {
            match self.http.upload(Method::PUT, &escaped(name), headers, content().await?).await {
                Err(err) if err.is_retryable() && Instant::now() < deadline => {}
                done => return Ok(done.map(drop)?),
            }
            tokio::time::sleep(backoff.pause()).await;
        }
    }

    /// Removes a file and all below it, if there are any.
    pub async fn delete(&self, name: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &escaped(name)).await
    }

    /// Names in a folder, sorted; those of folders end in `/`.
    pub async fn list(&self, folder: &str) -> Result<Vec<String>, ClientError> {
        let folder: String = url::form_urlencoded::byte_serialize(folder.as_bytes()).collect();
        self.http.get_json(&format!("/?dir={folder}")).await
    }
}

fn headers() -> HeaderMap {
    HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"))])
}

fn escaped(name: &str) -> String {
    name.split('/').filter(|part| !part.is_empty()).map(|part| format!("/{}", path_segment(part))).collect()
}

fn found<T>(answer: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match answer {
        Ok(answer) => Ok(Some(answer)),
        Err(err) if err.is_not_found() => Ok(None),
        Err(err) => Err(err),
    }
}
