//! Contents as objects of a bucket at an object store, each under its id. `s3`, `gcs` and `azure` say where a bucket is and
//! who we are there; all else is the same for the three.
//!
//! What is written is sent in parts while it comes; the object is there when its last part is confirmed, and not before.
//! Short failures of the store are its client's to try again ([`RETRY_TIMEOUT`]).
//!
//! Parts of a process that ended in the middle stay at the store, unseen: Azure removes them after a week, elsewhere a rule of
//! the bucket's life cycle does.

mod availability;
mod azure;
mod connection;
mod gcs;
mod s3;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use http::Method;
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
pub(crate) use self::azure::Azure;
pub(crate) use self::gcs::Gcs;
#[cfg(test)]
pub(crate) use self::s3::Keys;
pub(crate) use self::s3::{S3, add_platform};
use super::BackendError;
use crate::error::Error;

/// Size of a part of an upload. Ten thousand are allowed, so that a content can have 78 GiB.
const PART: usize = 8 * 1024 * 1024;
/// Parts of an upload that are on their way at once: three parts are in memory at most.
const PARTS_AT_ONCE: usize = 2;
/// For this long can a content be fetched with an address that was given away.
pub(crate) const SIGNED_URL_TTL: Duration = Duration::from_secs(600);
/// Longest silence of the store, also while a part is sent: 8 MiB need 2.2 Mbit/s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// No request is tried again after this long. Clients of ours wait for a minute or more.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Characters of what a store says that are shown.
const MAX_REASON: usize = 300;
/// Nothing has names like this.
const NOTHING: &str = "flynn-blobstore-check";

/// Where a bucket is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Provider {
    S3(S3),
    Gcs(Gcs),
    Azure(Azure),
}

/// A bucket. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// `None` when contents pass through the blob store.
    signer: Option<Arc<dyn Signer>>,
    /// Up to this many bytes, the store copies a content itself.
    copied: u64,
    /// `None` for one that is only looked at.
    availability: Option<Arc<Availability>>,
}

/// A content that is being written; without [`Writing::finish`], nothing of it stays.
#[derive(Debug)]
pub(crate) struct Writing {
    bucket: Bucket,
    object: Uuid,
    size: u64,
    state: State,
}

#[derive(Debug)]
enum State {
    Open(Box<BufWriter>),
    /// The store has been told that this is all.
    Ending,
    Whole,
}

/// A content that is being read.
pub(crate) struct Reading {
    bucket: Box<Bucket>,
    object: Uuid,
    /// What comes from `position` on.
    coming: BoxStream<'static, object_store::Result<Bytes>>,
    position: u64,
    /// What has come and was not asked for yet.
    here: Bytes,
}

impl Provider {
    /// What the backend's type is called.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::S3(S3 { make: true, .. }) => "minio",
            Self::S3(_) => "s3",
            Self::Gcs(_) => "gcs",
            Self::Azure(_) => "azure",
        }
    }

    /// Name of the bucket, or of the container.
    pub(crate) fn bucket(&self) -> &str {
        match self {
            Self::S3(S3 { bucket, .. }) | Self::Gcs(Gcs { bucket, .. }) => bucket,
            Self::Azure(Azure { container, .. }) => container,
        }
    }

    /// Where the store is; `None` is its usual address.
    pub(crate) fn endpoint(&self) -> Option<&Url> {
        match self {
            Self::S3(S3 { endpoint, .. }) | Self::Gcs(Gcs { endpoint, .. }) | Self::Azure(Azure { endpoint, .. }) => {
                endpoint.as_ref()
            }
        }
    }

    /// Whether both mean the same bucket if their stores are the same.
    pub(crate) fn is_same_bucket(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::S3(one), Self::S3(other)) => one.bucket == other.bucket,
            (Self::Gcs(one), Self::Gcs(other)) => one.bucket == other.bucket,
            (Self::Azure(one), Self::Azure(other)) => {
                (&one.container, &one.account) == (&other.container, &other.account)
            }
            _ => false,
        }
    }

    fn connect(&self, retry: RetryConfig) -> object_store::Result<Bucket> {
        match self {
            Self::S3(s3) => s3.connect(retry),
            Self::Gcs(gcs) => gcs.connect(retry),
            Self::Azure(azure) => azure.connect(retry),
        }
    }

    /// The bucket, whether the store answers or not; `name` is that of the backend.
    pub(crate) fn open(&self, name: &str) -> Result<Bucket, BackendError> {
        let connected = self.connect(retry()).map_err(|err| self.failed(name, err))?;
        Ok(Bucket { availability: Some(Arc::new(Availability::watch(name, self.clone()))), ..connected })
    }

    /// Fails unless the store knows the bucket and us.
    pub(crate) async fn check(&self, name: &str, limit: Duration) -> Result<(), BackendError> {
        let connected = self.connect(retry_briefly(limit)).map_err(|err| self.failed(name, err))?;
        let checked = in_time(limit, connected.check()).await;
        match (checked, self) {
            // The client does not tell a missing bucket from other failures: those end the making, too.
            (Err(_), Self::S3(s3)) if s3.make => {
                let failed = |reason| BackendError::Make { name: name.to_owned(), bucket: s3.bucket.clone(), reason };
                s3.make().await.map_err(failed)?;
                in_time(limit, connected.check()).await
            }
            (checked, _) => checked,
        }
        .map_err(|err| self.failed(name, err))
    }

    /// Whether the bucket has all these objects.
    pub(crate) async fn has(&self, name: &str, objects: &[Uuid], limit: Duration) -> Result<bool, BackendError> {
        let connected = self.connect(retry_briefly(limit)).map_err(|err| self.failed(name, err))?;
        for object in objects {
            match in_time(limit, connected.store.head(&path(*object))).await {
                Ok(_) => {}
                Err(object_store::Error::NotFound { .. }) => return Ok(false),
                Err(err) => return Err(self.failed(name, err)),
            }
        }
        Ok(true)
    }

    fn failed(&self, name: &str, err: object_store::Error) -> BackendError {
        let hint = match self {
            Self::S3(S3 { keys, .. }) if keys.are_of_machine() => {
                "is it there, and may the machine's role list what is in it? Containers get keys from the metadata of EC2 only \
                 after `aws ec2 modify-instance-metadata-options --http-put-response-hop-limit 2 --instance-id ...`"
            }
            Self::Gcs(Gcs { key: None, .. }) => {
                "is it there, and may the service account that is attached to the machine list what is in it?"
            }
            _ => "is it there, and may these keys list what is in it?",
        };
        BackendError::Bucket { name: name.to_owned(), bucket: self.bucket().to_owned(), hint, err: reason(&err).into() }
    }
}

impl Bucket {
    fn new(store: impl ObjectStore + Signer, copied: u64) -> Self {
        let store = Arc::new(store);
        Self { store: Arc::clone(&store) as _, signer: Some(store), copied, availability: None }
    }

    /// Fails within seconds when the bucket cannot be used.
    async fn ensure_available(&self) -> Result<(), Error> {
        match &self.availability {
            Some(availability) => availability.ensure().await,
            None => Ok(()),
        }
    }

    /// Whether the store knows the bucket and us.
    async fn check(&self) -> object_store::Result<()> {
        match self.store.list(Some(&Path::from(NOTHING))).next().await {
            None | Some(Ok(_)) => Ok(()),
            Some(Err(err)) => Err(err),
        }
    }

    /// An address that everybody can fetch the content from for a while, if there are such.
    pub(crate) async fn address(&self, object: Uuid) -> Result<Option<Url>, Error> {
        let Some(signer) = &self.signer else { return Ok(None) };
        self.ensure_available().await?;
        let signed = signer.signed_url(Method::GET, &path(object), SIGNED_URL_TTL).await;
        signed.map(Some).map_err(|err| failed(object, err))
    }

    /// Begins a content. Who fetches it from the store is told its type there.
    pub(crate) async fn create(&self, object: Uuid, content_type: &str) -> Result<Writing, Error> {
        self.ensure_available().await?;
        let writer = BufWriter::with_capacity(Arc::clone(&self.store), path(object), PART);
        let mut writer = writer.with_max_concurrency(PARTS_AT_ONCE);
        if !content_type.is_empty() && content_type.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            let told = (Attribute::ContentType, AttributeValue::from(content_type.to_owned()));
            writer = writer.with_attributes([told].into_iter().collect());
        }
        Ok(Writing { bucket: self.clone(), object, size: 0, state: State::Open(Box::new(writer)) })
    }

    pub(crate) async fn read(&self, object: Uuid) -> Result<Reading, Error> {
        self.ensure_available().await?;
        let coming = self.from(object, 0).await?;
        Ok(Reading { bucket: Box::new(self.clone()), object, coming, position: 0, here: Bytes::new() })
    }

    async fn from(&self, object: Uuid, offset: u64) -> Result<BoxStream<'static, object_store::Result<Bytes>>, Error> {
        // A range from the beginning of nothing is refused.
        let range = (offset > 0).then_some(GetRange::Offset(offset));
        let got = self.store.get_opts(&path(object), GetOptions { range, ..GetOptions::default() }).await;
        Ok(got.map_err(|err| failed(object, err))?.into_stream())
    }

    /// The `size` bytes of `object` as a second content.
    pub(crate) async fn copy(&self, object: Uuid, copy: Uuid, size: u64, content_type: &str) -> Result<(), Error> {
        self.ensure_available().await?;
        if size <= self.copied {
            return self.store.copy(&path(object), &path(copy)).await.map_err(|err| failed(object, err));
        }
        let (mut reading, mut writing) = (self.read(object).await?, self.create(copy, content_type).await?);
        while let Some(bytes) = reading.next().await? {
            writing.write(bytes).await?;
        }
        writing.finish().await
    }

    /// Removes a content; one that is not there is no error.
    pub(crate) async fn remove(&self, object: Uuid) -> Result<(), Error> {
        self.ensure_available().await?;
        match self.store.delete(&path(object)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            removed => removed.map_err(|err| failed(object, err)),
        }
    }
}

impl Writing {
    pub(crate) async fn write(&mut self, piece: Bytes) -> Result<(), Error> {
        self.size += piece.len() as u64;
        let State::Open(writer) = &mut self.state else { return Ok(()) };
        writer.put(piece).await.map_err(|err| failed(self.object, err))
    }

    /// Makes the content last.
    pub(crate) async fn finish(mut self) -> Result<(), Error> {
        let (object, size) = (self.object, self.size);
        let ended = match std::mem::replace(&mut self.state, State::Ending) {
            // A failure here ends the upload at the store, too.
            State::Open(mut writer) => writer.shutdown().await,
            State::Ending | State::Whole => Ok(()),
        };
        // What was sent is signed, part by part; whether the store has put all of it together, is asked.
        let path = path(object);
        let there = self.bucket.store.head(&path);
        if let Err(err) = ended {
            // It may have, and only its answer was lost. A store that does not answer has had its minute.
            let there = tokio::time::timeout(CONNECT_TIMEOUT, there).await;
            if !matches!(there, Ok(Ok(there)) if there.size == size) {
                return Err(Error::Content { object: object.to_string(), err });
            }
        } else {
            let stored = there.await.map_err(|err| failed(object, err))?.size;
            if stored != size {
                return Err(Error::Shortened { object, size, stored });
            }
        }
        self.state = State::Whole;
        Ok(())
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (bucket, object) = (self.bucket.clone(), self.object);
        // Nobody could wait for these here: who wrote has gone. What fails takes room and is never seen.
        match std::mem::replace(&mut self.state, State::Whole) {
            State::Whole => {}
            State::Open(mut writer) => drop(runtime.spawn(async move {
                if let Err(err) = writer.abort().await {
                    let err = &err as &dyn std::error::Error;
                    tracing::warn!(%object, err, "parts of a broken upload stay at the store");
                }
            })),
            State::Ending => drop(runtime.spawn(async move {
                if let Err(err) = bucket.remove(object).await {
                    let err = &err as &dyn std::error::Error;
                    tracing::warn!(%object, err, "a content without a name cannot be removed");
                }
            })),
        }
    }
}

impl Reading {
    /// Up to `length` bytes; none only at the end. Quick when offsets follow each other.
    pub(crate) async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        if offset != self.position {
            self.coming = self.bucket.from(self.object, offset).await?;
            (self.position, self.here) = (offset, Bytes::new());
        }
        while self.here.is_empty() {
            match self.coming.next().await {
                Some(bytes) => self.here = bytes.map_err(|err| failed(self.object, err))?,
                None => return Ok(Bytes::new()),
            }
        }
        let piece = self.here.split_to(length.min(self.here.len()));
        self.position += piece.len() as u64;
        Ok(piece)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let piece = self.read(self.position, usize::MAX).await?;
        Ok((!piece.is_empty()).then_some(piece))
    }
}

fn path(object: Uuid) -> Path {
    Path::from(object.to_string())
}

fn failed(object: Uuid, err: object_store::Error) -> Error {
    Error::Object { object, err }
}

/// What went wrong at a store, in one line: people see it among the last lines of a deployment that failed.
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
    let told = match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        _ => text.clone(),
    };
    told.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_REASON).collect()
}

async fn in_time<T>(limit: Duration, asking: impl Future<Output = object_store::Result<T>>) -> object_store::Result<T> {
    let late = |_| object_store::Error::Generic {
        store: "bucket",
        source: format!("no answer within {} s", limit.as_secs()).into(),
    };
    tokio::time::timeout(limit, asking).await.unwrap_or_else(|err| Err(late(err)))
}

fn retry() -> RetryConfig {
    RetryConfig { retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() }
}

fn client(endpoint: Option<&Url>) -> ClientOptions {
    let insecure = endpoint.is_some_and(|endpoint| endpoint.scheme() == "http");
    // Contents may be large: what is limited is silence.
    let options = ClientOptions::new().with_timeout_disabled().with_read_timeout(IDLE_TIMEOUT);
    options.with_connect_timeout(CONNECT_TIMEOUT).with_allow_http(insecure)
}

#[cfg(test)]
mod tests;
