//! Stores blobs as objects in a bucket, named by their ids. `parameters` reads where the bucket is, and
//! `flynn-bucket` makes its client.
//!
//! Uploads are streamed in parts. The object exists only once the last part is confirmed. The client library retries
//! transient failures ([`RETRY_TIMEOUT`]).
//!
//! A process that exits mid-upload leaves invisible parts behind. Azure removes them after a week; other stores need a
//! lifecycle rule on the bucket.

mod availability;
mod parameters;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flynn_bucket::{Client, Gcs, Location};
use flynn_types::error::with_causes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use http::{Method, Request, header};
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{
    Attribute, AttributeValue, ClientOptions, GetOptions, GetRange, ObjectStore, ObjectStoreExt as _, RetryConfig,
};
use tokio::io::AsyncWriteExt as _;
use url::Url;
use uuid::Uuid;

use self::availability::{Availability, retry_briefly};
pub(crate) use self::parameters::add_role_parameters;
use super::BackendError;
use crate::error::Error;

/// Size of a part of an upload. Ten thousand are allowed, so that a blob can have 78 GiB.
const PART_SIZE: usize = 8 * 1024 * 1024;
/// Parts in flight per upload. At most three parts are in memory.
const MAX_CONCURRENT_PARTS: usize = 2;
pub(crate) const SIGNED_URL_TTL: Duration = Duration::from_secs(600);
/// The read timeout. It also runs while a part is sent, so 8 MiB need 2.2 Mbit/s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Requests are not retried after this long. Our clients wait for a minute or more.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// A store's error message is truncated to this many characters.
const MAX_REASON_CHARS: usize = 300;
/// Limits the response to the request that creates a bucket. An error of S3 has a few hundred bytes.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// A prefix that matches no object.
const CHECK_PREFIX: &str = "flynn-blobstore-check";

/// Where a bucket is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Provider {
    pub(crate) location: Location,
    /// Whether to create the bucket if it is missing.
    pub(crate) create_missing: bool,
}

/// A bucket. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// `None` when blobs pass through the blob store.
    signer: Option<Arc<dyn Signer>>,
    /// The store copies blobs of up to this many bytes server-side.
    max_copy_size: u64,
    /// `None` for a client that only runs checks.
    availability: Option<Arc<Availability>>,
}

/// A blob that is being written. Dropping it before [`Writer::finish`] discards the data.
#[derive(Debug)]
pub(crate) struct Writer {
    bucket: Bucket,
    object: Uuid,
    size: u64,
    state: State,
}

#[derive(Debug)]
enum State {
    Open(Box<BufWriter>),
    /// The request to complete the upload has been sent.
    Completing,
    Complete,
}

/// A blob that is being read.
pub(crate) struct Reader {
    bucket: Box<Bucket>,
    object: Uuid,
    /// The object's bytes that follow `buffered`.
    stream: BoxStream<'static, object_store::Result<Bytes>>,
    position: u64,
    /// Received but unread bytes, starting at `position`.
    buffered: Bytes,
}

impl From<Location> for Provider {
    fn from(location: Location) -> Self {
        Self { location, create_missing: false }
    }
}

impl Provider {
    /// Returns the name of the backend's type.
    pub(crate) fn kind(&self) -> &'static str {
        match self.location {
            Location::S3(_) if self.create_missing => "minio",
            Location::S3(_) => "s3",
            Location::Gcs(_) => "gcs",
            Location::Azure(_) => "azure",
        }
    }

    /// Name of the bucket, or of the container.
    pub(crate) fn bucket(&self) -> &str {
        self.location.bucket()
    }

    /// Returns the endpoint; `None` is the provider's default.
    pub(crate) fn endpoint(&self) -> Option<&Url> {
        self.location.endpoint()
    }

    /// Whether both mean the same bucket if their stores are the same.
    pub(crate) fn is_same_bucket(&self, other: &Self) -> bool {
        let has_same_namespace = match (&self.location, &other.location) {
            (Location::S3(_), Location::S3(_)) | (Location::Gcs(_), Location::Gcs(_)) => true,
            // Each account has its own containers.
            (Location::Azure(one), Location::Azure(other)) => one.account == other.account,
            _ => false,
        };
        has_same_namespace && self.bucket() == other.bucket()
    }

    fn connect(&self, retry: RetryConfig) -> object_store::Result<Bucket> {
        // Blobs may be large, so only idle time is limited.
        let options = ClientOptions::new()
            .with_timeout_disabled()
            .with_read_timeout(IDLE_TIMEOUT)
            .with_connect_timeout(CONNECT_TIMEOUT);
        let Client { store, signer, max_copy_size } = self.location.connect(options, retry)?;
        Ok(Bucket { store, signer, max_copy_size, availability: None })
    }

    /// Opens the bucket without waiting for the store. `name` is the backend's name.
    pub(crate) fn open(&self, name: &str) -> Result<Bucket, BackendError> {
        let connected = self.connect(retry()).map_err(|err| self.store_error(name, err))?;
        Ok(Bucket { availability: Some(Arc::new(Availability::watch(name, self.clone()))), ..connected })
    }

    /// Fails unless the bucket exists and the store accepts our credentials.
    pub(crate) async fn check(&self, name: &str, limit: Duration) -> Result<(), BackendError> {
        let connected = self.connect(retry_briefly(limit)).map_err(|err| self.store_error(name, err))?;
        let mut checked = with_timeout(limit, connected.check()).await;

        // The client cannot distinguish a missing bucket from other failures, but those fail the creation too.
        if checked.is_err() && self.create_missing {
            if let Err(reason) = connected.create_in_store().await {
                return Err(BackendError::CreateBucket {
                    name: name.to_owned(),
                    bucket: self.bucket().to_owned(),
                    reason,
                });
            }
            checked = with_timeout(limit, connected.check()).await;
        }
        checked.map_err(|err| self.store_error(name, err))
    }

    /// Whether the bucket has all these objects.
    pub(crate) async fn has(&self, name: &str, objects: &[Uuid], limit: Duration) -> Result<bool, BackendError> {
        let connected = self.connect(retry_briefly(limit)).map_err(|err| self.store_error(name, err))?;
        for object in objects {
            match with_timeout(limit, connected.store.head(&path(*object))).await {
                Ok(_) => {}
                Err(object_store::Error::NotFound { .. }) => return Ok(false),
                Err(err) => return Err(self.store_error(name, err)),
            }
        }
        Ok(true)
    }

    fn store_error(&self, name: &str, err: object_store::Error) -> BackendError {
        let hint = match &self.location {
            Location::S3(s3) if s3.keys.use_instance_metadata() => {
                "is it there, and may the machine's role list what is in it? Containers get keys from the metadata of EC2 only \
                 after `aws ec2 modify-instance-metadata-options --http-put-response-hop-limit 2 --instance-id ...`"
            }
            Location::Gcs(Gcs { key: None, .. }) => {
                "is it there, and may the service account that is attached to the machine list what is in it?"
            }
            _ => "is it there, and may these keys list what is in it?",
        };
        BackendError::Bucket { name: name.to_owned(), bucket: self.bucket().to_owned(), hint, err: reason(&err).into() }
    }
}

impl Bucket {
    /// Creates the bucket in S3. The client library has no such request, so this uses a signed URL.
    async fn create_in_store(&self) -> Result<(), String> {
        let signer = self.signer.as_ref().ok_or("the credentials cannot sign a request")?;
        let url = signer.signed_url(Method::PUT, &Path::default(), SIGNED_URL_TTL).await;
        let url = url.map_err(|err| with_causes(&err))?;

        let request = Request::put(url.as_str()).header(header::CONTENT_LENGTH, 0).body(Bytes::new());
        let request = request.map_err(|err| with_causes(&err))?;
        let response = flynn_http::Client::new("").send_as_is(request, MAX_RESPONSE_BYTES).await;
        let response = response.map_err(|err| with_causes(&err))?;
        match response.status() {
            status if status.is_success() => Ok(()),
            status => Err(format!("{status}: {}", String::from_utf8_lossy(response.body()).escape_debug())),
        }
    }

    /// Fails within seconds when the bucket cannot be used.
    async fn ensure_available(&self) -> Result<(), Error> {
        match &self.availability {
            Some(availability) => availability.ensure().await,
            None => Ok(()),
        }
    }

    /// Fails unless the bucket exists and the store accepts our credentials.
    async fn check(&self) -> object_store::Result<()> {
        match self.store.list(Some(&Path::from(CHECK_PREFIX))).next().await {
            None | Some(Ok(_)) => Ok(()),
            Some(Err(err)) => Err(err),
        }
    }

    /// Returns a temporary URL that needs no credentials, or `None` if this bucket cannot sign URLs.
    pub(crate) async fn signed_url(&self, object: Uuid) -> Result<Option<Url>, Error> {
        let Some(signer) = &self.signer else { return Ok(None) };
        self.ensure_available().await?;
        let signed = signer.signed_url(Method::GET, &path(object), SIGNED_URL_TTL).await;
        signed.map(Some).map_err(|err| store_error(object, err))
    }

    /// Starts an upload. The object gets the content type, because clients download it directly from the store.
    pub(crate) async fn create(&self, object: Uuid, content_type: &str) -> Result<Writer, Error> {
        self.ensure_available().await?;
        let writer = BufWriter::with_capacity(Arc::clone(&self.store), path(object), PART_SIZE);
        let mut writer = writer.with_max_concurrency(MAX_CONCURRENT_PARTS);
        if !content_type.is_empty() && content_type.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            let attribute = (Attribute::ContentType, AttributeValue::from(content_type.to_owned()));
            writer = writer.with_attributes([attribute].into_iter().collect());
        }
        Ok(Writer { bucket: self.clone(), object, size: 0, state: State::Open(Box::new(writer)) })
    }

    pub(crate) async fn read(&self, object: Uuid) -> Result<Reader, Error> {
        self.ensure_available().await?;
        let stream = self.download_from(object, 0).await?;
        Ok(Reader { bucket: Box::new(self.clone()), object, stream, position: 0, buffered: Bytes::new() })
    }

    async fn download_from(
        &self,
        object: Uuid,
        offset: u64,
    ) -> Result<BoxStream<'static, object_store::Result<Bytes>>, Error> {
        // Stores reject the range `0-` for an empty object.
        let range = (offset > 0).then_some(GetRange::Offset(offset));
        let response = self.store.get_opts(&path(object), GetOptions { range, ..GetOptions::default() }).await;
        Ok(response.map_err(|err| store_error(object, err))?.into_stream())
    }

    /// Copies `object`, which has `size` bytes, to the new id `copy`.
    pub(crate) async fn copy(&self, object: Uuid, copy: Uuid, size: u64, content_type: &str) -> Result<(), Error> {
        self.ensure_available().await?;
        if size <= self.max_copy_size {
            return self.store.copy(&path(object), &path(copy)).await.map_err(|err| store_error(object, err));
        }
        let mut reader = self.read(object).await?;
        let mut writer = self.create(copy, content_type).await?;
        while let Some(bytes) = reader.next().await? {
            writer.write(bytes).await?;
        }
        writer.finish().await
    }

    /// Removes a blob. Succeeds if it does not exist.
    pub(crate) async fn remove(&self, object: Uuid) -> Result<(), Error> {
        self.ensure_available().await?;
        match self.store.delete(&path(object)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            removed => removed.map_err(|err| store_error(object, err)),
        }
    }
}

impl Writer {
    pub(crate) async fn write(&mut self, chunk: Bytes) -> Result<(), Error> {
        self.size += chunk.len() as u64;
        let State::Open(writer) = &mut self.state else { return Ok(()) };
        writer.put(chunk).await.map_err(|err| store_error(self.object, err))
    }

    /// Completes the upload and verifies the stored size.
    pub(crate) async fn finish(mut self) -> Result<(), Error> {
        let object = self.object;
        let size = self.size;
        let completion = match std::mem::replace(&mut self.state, State::Completing) {
            // A failure here also aborts the upload at the store.
            State::Open(mut writer) => writer.shutdown().await,
            State::Completing | State::Complete => Ok(()),
        };
        // Each part is signed. The size shows whether the store has assembled all of them.
        let path = path(object);
        let head = self.bucket.store.head(&path);
        if let Err(err) = completion {
            // Only the response may have been lost. Wait briefly: the client has already retried for a minute.
            let head = tokio::time::timeout(CONNECT_TIMEOUT, head).await;
            if !matches!(head, Ok(Ok(head)) if head.size == size) {
                return Err(Error::Content { object: object.to_string(), err });
            }
        } else {
            let stored = head.await.map_err(|err| store_error(object, err))?.size;
            if stored != size {
                return Err(Error::ObjectSizeMismatch { object, size, stored });
            }
        }
        self.state = State::Complete;
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let bucket = self.bucket.clone();
        let object = self.object;
        // `drop` cannot wait, so cleanup runs detached. If it fails, the leftovers take space but stay invisible.
        match std::mem::replace(&mut self.state, State::Complete) {
            State::Complete => {}
            State::Open(mut writer) => drop(runtime.spawn(async move {
                if let Err(err) = writer.abort().await {
                    let err = &err as &dyn std::error::Error;
                    tracing::warn!(%object, err, "cannot abort a failed upload: its parts stay in the bucket");
                }
            })),
            State::Completing => drop(runtime.spawn(async move {
                if let Err(err) = bucket.remove(object).await {
                    let err = &err as &dyn std::error::Error;
                    tracing::warn!(%object, err, "cannot remove an orphaned blob");
                }
            })),
        }
    }
}

impl Reader {
    /// Reads up to `length` bytes; empty only at the end. Sequential reads are fast.
    pub(crate) async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        if offset != self.position {
            self.stream = self.bucket.download_from(self.object, offset).await?;
            (self.position, self.buffered) = (offset, Bytes::new());
        }
        while self.buffered.is_empty() {
            match self.stream.next().await {
                Some(bytes) => self.buffered = bytes.map_err(|err| store_error(self.object, err))?,
                None => return Ok(Bytes::new()),
            }
        }
        let chunk = self.buffered.split_to(length.min(self.buffered.len()));
        self.position += chunk.len() as u64;
        Ok(chunk)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let chunk = self.read(self.position, usize::MAX).await?;
        Ok((!chunk.is_empty()).then_some(chunk))
    }
}

fn path(object: Uuid) -> Path {
    Path::from(object.to_string())
}

fn store_error(object: Uuid, err: object_store::Error) -> Error {
    Error::Object { object, err }
}

/// Formats a store's error as one line, because users see it among the last lines of a failed deployment.
fn reason(err: &object_store::Error) -> String {
    let mut innermost: &dyn std::error::Error = err;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    let text = innermost.to_string();
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        let (value, _) = rest.split_once(&format!("</{name}>"))?;
        Some(value.trim_start_matches("<![CDATA[").trim_end_matches("]]>"))
    };
    let message = match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        _ => text.clone(),
    };
    message.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_REASON_CHARS).collect()
}

async fn with_timeout<T>(
    limit: Duration,
    request: impl Future<Output = object_store::Result<T>>,
) -> object_store::Result<T> {
    let timed_out = |_| object_store::Error::Generic {
        store: "bucket",
        source: format!("no answer within {} s", limit.as_secs()).into(),
    };
    tokio::time::timeout(limit, request).await.unwrap_or_else(|err| Err(timed_out(err)))
}

fn retry() -> RetryConfig {
    RetryConfig { retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() }
}

#[cfg(test)]
mod tests;
