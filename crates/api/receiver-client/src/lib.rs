//! The client that a build job uses to call gitreceive (`flynn_types::build`).
//!
//! [`Receiver::run_until_cancelled`] runs a build for as long as the receiver waits for it. The other methods send
//! requests; their `operation` names the request in errors.
//!
//! **Invariant:** files are streamed, never held in memory.

#![forbid(unsafe_code)]

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use flynn_http_client::{Backoff, Client, ClientError, Download, retry};
use flynn_types::build::NewLayer;
use flynn_types::image::ImageLayer;
use futures_util::{Stream, StreamExt as _};
use http::{HeaderMap, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;

/// The response to `/alive` is idle until the build is cancelled, so it must not time out.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3600);
/// How long the receiver may be silent while it converts and stores a layer.
const STALL_TIMEOUT: Duration = Duration::from_secs(1800);
/// Longer than a database failover.
const UPLOAD_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const CHUNK_SIZE: usize = 1 << 18;

/// A failed file operation.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {}", path.display())]
pub struct FileError {
    operation: &'static str,
    path: PathBuf,
    #[source]
    err: io::Error,
}

impl FileError {
    /// For `map_err`. `operation` is a verb such as `read`.
    pub fn at(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |err| Self { operation, path, err }
    }
}

/// A failed transfer to or from the receiver.
#[derive(Debug, thiserror::Error)]
pub enum ReceiverError {
    #[error("{operation}")]
    Request {
        operation: &'static str,
        #[source]
        err: ClientError,
    },
    #[error(transparent)]
    File(#[from] FileError),
}

impl ReceiverError {
    fn request(operation: &'static str) -> impl FnOnce(ClientError) -> Self {
        move |err| Self::Request { operation, err }
    }
}

/// A client of the receiver that started this build.
#[derive(Clone, Debug)]
pub struct Receiver(Client);

impl Receiver {
    /// `url` is the value of [`BUILD_URL`](flynn_types::build::BUILD_URL).
    pub fn new(url: &str) -> Self {
        Self(Client::new(url).with_connect_retry_timeout(Duration::from_secs(10)).with_stall_limit(STALL_TIMEOUT))
    }

    /// Runs `work`. Returns `None` if the receiver cancels the build or becomes unreachable first.
    pub async fn run_until_cancelled<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = work => Some(done),
            () = self.wait_until_cancelled() => None,
        }
    }

    async fn wait_until_cancelled(&self) {
        let client = self.0.clone().with_stall_limit(IDLE_TIMEOUT);
        if let Ok(mut response) = client.open("/alive", &HeaderMap::new()).await {
            while let Some(Ok(_)) = response.bytes.next().await {}
        }
    }

    /// Sends a GET and decodes the JSON response.
    ///
    /// # Errors
    /// Fails if the request fails, like all other methods.
    pub async fn get_json<T: DeserializeOwned>(&self, path: &str, operation: &'static str) -> Result<T, ReceiverError> {
        self.0.get_json(path).await.map_err(ReceiverError::request(operation))
    }

    /// Sends `value` as JSON in a POST.
    pub async fn post_json<T: Serialize>(
        &self,
        path: &str,
        value: &T,
        operation: &'static str,
    ) -> Result<(), ReceiverError> {
        self.0.put_json(Method::POST, path, value).await.map_err(ReceiverError::request(operation))
    }

    /// Starts a download. Returns `None` for a 404.
    pub async fn open(&self, path: &str, operation: &'static str) -> Result<Option<Download>, ReceiverError> {
        match self.0.open(path, &HeaderMap::new()).await {
            Ok(download) => Ok(Some(download)),
            Err(err) if err.is_not_found() => Ok(None),
            Err(err) => Err(ReceiverError::request(operation)(err)),
        }
    }

    /// Downloads into a file. Returns `false` for a 404.
    pub async fn fetch(&self, path: &str, to: &Path, operation: &'static str) -> Result<bool, ReceiverError> {
        let Some(mut source) = self.open(path, operation).await? else { return Ok(false) };
        let write_error = || FileError::at("write", to);
        let mut file = File::create(to).await.map_err(write_error())?;
        while let Some(chunk) = source.bytes.next().await.transpose().map_err(ReceiverError::request(operation))? {
            file.write_all(&chunk).await.map_err(write_error())?;
        }
        file.flush().await.map_err(write_error())?;
        Ok(true)
    }

    /// Uploads a stream.
    pub async fn put(
        &self,
        path: &str,
        bytes: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        operation: &'static str,
    ) -> Result<(), ReceiverError> {
        let sent = self.0.upload(Method::PUT, path, &HeaderMap::new(), bytes).await;
        sent.map(drop).map_err(ReceiverError::request(operation))
    }

    /// Uploads a file.
    pub async fn put_file(&self, path: &str, file: &Path, operation: &'static str) -> Result<(), ReceiverError> {
        self.put(path, file_stream(file).await?, operation).await
    }

    /// Uploads a squashfs as a layer of the slug; `id` is its SHA-512/256. Retries transient errors, because the blob
    /// store may be failing over.
    pub async fn put_layer(&self, id: &str, layer: &NewLayer, file: &Path) -> Result<ImageLayer, ReceiverError> {
        let path = format!("/layer/{id}?{}", layer.query());
        let is_transient =
            |err: &ReceiverError| matches!(err, ReceiverError::Request { err, .. } if err.is_retryable());
        let send = || async {
            let sent = self.0.upload_for_json(Method::PUT, &path, file_stream(file).await?).await;
            sent.map_err(ReceiverError::request("upload the slug"))
        };
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        retry(backoff, UPLOAD_RETRY_TIMEOUT, &CancellationToken::new(), is_transient, send).await
    }
}

async fn file_stream(file: &Path) -> Result<ReaderStream<File>, ReceiverError> {
    let open = File::open(file).await.map_err(FileError::at("open", file))?;
    Ok(ReaderStream::with_capacity(open, CHUNK_SIZE))
}
