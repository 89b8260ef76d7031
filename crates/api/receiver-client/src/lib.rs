//! The client of a build's receiver (`flynn_types::build`), for the job that builds.
//!
//! [`Receiver::while_wanted`] does the work of a build as long as somebody waits for it; the other functions are its
//! requests. Each takes what it is for, which errors say.
//!
//! **Invariant:** files pass in pieces, never whole in memory.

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

/// A build that nobody waits for is noticed by the end of a silent answer: silence means that all is well.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3600);
/// Of the receiver, while a layer is packed and stored.
const STALL_TIMEOUT: Duration = Duration::from_secs(1800);
/// How long a layer is sent again that cannot be stored: longer than a failover of the database takes.
const UPLOAD_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes that are read from a file at once.
const PIECE: usize = 1 << 18;

/// What a build could not do with a file.
#[derive(Debug, thiserror::Error)]
#[error("{what} {}", path.display())]
pub struct FileError {
    what: &'static str,
    path: PathBuf,
    #[source]
    err: io::Error,
}

impl FileError {
    /// For `map_err`: `what` was to be done, such as `read`.
    pub fn at(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |err| Self { what, path, err }
    }
}

/// Why the receiver does not have, or does not give, what it should.
#[derive(Debug, thiserror::Error)]
pub enum ReceiverError {
    #[error("{what}")]
    Request {
        what: &'static str,
        #[source]
        err: ClientError,
    },
    #[error(transparent)]
    File(#[from] FileError),
}

impl ReceiverError {
    fn request(what: &'static str) -> impl FnOnce(ClientError) -> Self {
        move |err| Self::Request { what, err }
    }
}

/// Who ordered a build.
#[derive(Clone, Debug)]
pub struct Receiver(Client);

impl Receiver {
    /// At the address in [`BUILD_URL`](flynn_types::build::BUILD_URL).
    pub fn new(url: &str) -> Self {
        Self(Client::new(url).with_connect_patience(Duration::from_secs(10)).with_stall_limit(STALL_TIMEOUT))
    }

    /// Does the work of a build; `None` when nobody waits for it any more.
    pub async fn while_wanted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = work => Some(done),
            () = self.left() => None,
        }
    }

    async fn left(&self) {
        let patient = self.0.clone().with_stall_limit(IDLE_TIMEOUT);
        if let Ok(mut answer) = patient.open("/alive", &HeaderMap::new()).await {
            while let Some(Ok(_)) = answer.bytes.next().await {}
        }
    }

    /// GET, the answer as JSON.
    ///
    /// # Errors
    /// The request's, as of all the others.
    pub async fn ask<T: DeserializeOwned>(&self, path: &str, what: &'static str) -> Result<T, ReceiverError> {
        self.0.get_json(path).await.map_err(ReceiverError::request(what))
    }

    /// POST of JSON.
    pub async fn tell<T: Serialize>(&self, path: &str, value: &T, what: &'static str) -> Result<(), ReceiverError> {
        self.0.put_json(Method::POST, path, value).await.map_err(ReceiverError::request(what))
    }

    /// GET of files; `None` when the receiver has none there.
    pub async fn open(&self, path: &str, what: &'static str) -> Result<Option<Download>, ReceiverError> {
        match self.0.open(path, &HeaderMap::new()).await {
            Ok(download) => Ok(Some(download)),
            Err(err) if err.is_not_found() => Ok(None),
            Err(err) => Err(ReceiverError::request(what)(err)),
        }
    }

    /// Like [`Receiver::open`], into a file; returns whether there was anything.
    pub async fn fetch(&self, path: &str, to: &Path, what: &'static str) -> Result<bool, ReceiverError> {
        let Some(mut source) = self.open(path, what).await? else { return Ok(false) };
        let written = || FileError::at("write", to);
        let mut file = File::create(to).await.map_err(written())?;
        while let Some(piece) = source.bytes.next().await.transpose().map_err(ReceiverError::request(what))? {
            file.write_all(&piece).await.map_err(written())?;
        }
        file.flush().await.map_err(written())?;
        Ok(true)
    }

    /// PUT of bytes as they come.
    pub async fn put(
        &self,
        path: &str,
        bytes: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        what: &'static str,
    ) -> Result<(), ReceiverError> {
        let sent = self.0.upload(Method::PUT, path, &HeaderMap::new(), bytes).await;
        sent.map(drop).map_err(ReceiverError::request(what))
    }

    /// PUT of a file.
    pub async fn put_file(&self, path: &str, file: &Path, what: &'static str) -> Result<(), ReceiverError> {
        self.put(path, pieces(file).await?, what).await
    }

    /// PUT of a squashfs that becomes a layer of the slug; `id` is its SHA-512/256. Sent again while that may help: where layers
    /// are stored, somebody else may just be taking over.
    pub async fn put_layer(&self, id: &str, about: &NewLayer, file: &Path) -> Result<ImageLayer, ReceiverError> {
        let path = format!("/layer/{id}?{}", about.query());
        let may_pass = |err: &ReceiverError| matches!(err, ReceiverError::Request { err, .. } if err.is_retryable());
        let send = || async {
            let sent = self.0.upload_for_json(Method::PUT, &path, pieces(file).await?).await;
            sent.map_err(ReceiverError::request("upload the slug"))
        };
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        retry(backoff, UPLOAD_RETRY_TIMEOUT, &CancellationToken::new(), may_pass, send).await
    }
}

async fn pieces(file: &Path) -> Result<ReaderStream<File>, ReceiverError> {
    let open = File::open(file).await.map_err(FileError::at("open", file))?;
    Ok(ReaderStream::with_capacity(open, PIECE))
}
