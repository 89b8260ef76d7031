//! Storage backends for blobs.

mod backends;
pub(crate) mod bucket;
pub(crate) mod large_object;
pub(crate) mod local;
mod records;
pub(crate) mod settings;
pub(crate) mod volumes;

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use flynn_http::Piece;
use sqlx::PgPool;
use uuid::Uuid;

pub(crate) use self::backends::Backends;
use self::bucket::Bucket;
use self::local::Local;
use self::settings::Kind;
use self::volumes::Volumes;
use crate::error::Error;

/// The built-in backend: large objects in the metadata database.
pub(crate) const POSTGRES: &str = "postgres";
/// Blobs are read and written in chunks of this many bytes; large objects have pages of 2 KiB.
pub(crate) const CHUNK_SIZE: usize = 256 * 1024;

/// A backend outside of the database. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) enum Backend {
    Local(Local),
    Volumes(Volumes),
    Bucket(Bucket),
}

/// A blob that is being written. Dropping it before [`Writer::finish`] discards the data.
#[derive(Debug)]
pub(crate) enum Writer {
    Local(local::Writer),
    Volumes(Box<volumes::Writer>),
    Bucket(bucket::Writer),
}

/// A blob that is being read.
pub(crate) enum Reader {
    Local(local::Reader),
    /// On the volume of another instance.
    Peer(Box<volumes::peer::Reader>),
    Bucket(bucket::Reader),
}

/// A backend that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    #[error("use the folder of the backend {name}")]
    Directory {
        name: String,
        #[source]
        err: io::Error,
    },
    #[error("use the volume of the backend {name}")]
    Volume {
        name: String,
        #[source]
        err: io::Error,
    },
    #[error("use the bucket {bucket} of the backend {name}: {hint}")]
    Bucket {
        name: String,
        bucket: String,
        hint: &'static str,
        #[source]
        err: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error(
        "files are in the folder {} of the backend {name}, which this process does not have: give it the volume with that \
         folder until they have moved", path.display()
    )]
    MissingDirectory { name: String, path: PathBuf },
    #[error("create the bucket {bucket} of the backend {name}: {reason}")]
    CreateBucket { name: String, bucket: String, reason: String },
    #[error("read and record the settings of backends")]
    Records(#[from] sqlx::Error),
}

impl Backend {
    /// Opens a backend without waiting for its store to respond.
    fn open(name: &str, kind: &Kind, pool: &PgPool) -> Result<Self, BackendError> {
        Ok(match kind {
            Kind::Local { path } => {
                Self::Local(Local::open(path).map_err(|err| BackendError::Directory { name: name.to_owned(), err })?)
            }
            Kind::Volumes(options) => Self::Volumes(Volumes::new(name, options, pool)),
            Kind::Bucket(provider) => Self::Bucket(provider.open(name)?),
        })
    }

    /// Starts writing a blob under an unused id. `size` is 0 if unknown.
    pub(crate) async fn create(&self, object: Uuid, content_type: &str, size: u64) -> Result<Writer, Error> {
        Ok(match self {
            Self::Local(local) => Writer::Local(local.create(object).await?),
            Self::Volumes(volumes) => Writer::Volumes(Box::new(volumes.create(object, size).await?)),
            Self::Bucket(bucket) => Writer::Bucket(bucket.create(object, content_type).await?),
        })
    }

    pub(crate) async fn read(&self, object: Uuid) -> Result<Reader, Error> {
        Ok(match self {
            Self::Local(local) => Reader::Local(local.read(object).await?),
            Self::Volumes(volumes) => volumes.read(object).await?,
            Self::Bucket(bucket) => Reader::Bucket(bucket.read(object).await?),
        })
    }

    /// Copies `object`, which has `size` bytes, to the new id `copy`.
    pub(crate) async fn copy(&self, object: Uuid, copy: Uuid, size: u64, content_type: &str) -> Result<(), Error> {
        match self {
            Self::Local(local) => local.copy(object, copy).await,
            Self::Volumes(volumes) => volumes.copy(object, copy, size).await,
            Self::Bucket(bucket) => bucket.copy(object, copy, size, content_type).await,
        }
    }

    /// Removes a blob. Succeeds if it does not exist.
    pub(crate) async fn remove(&self, object: Uuid) -> Result<(), Error> {
        match self {
            Self::Local(local) => local.remove(object).await,
            Self::Volumes(volumes) => volumes.remove(object).await,
            Self::Bucket(bucket) => bucket.remove(object).await,
        }
    }
}

impl Writer {
    pub(crate) async fn write(&mut self, chunk: Bytes) -> Result<(), Error> {
        match self {
            Self::Local(writer) => writer.write(chunk).await,
            Self::Volumes(writer) => writer.write(chunk).await,
            Self::Bucket(writer) => writer.write(chunk).await,
        }
    }

    /// Makes the blob durable.
    pub(crate) async fn finish(self) -> Result<(), Error> {
        match self {
            Self::Local(writer) => writer.finish().await,
            Self::Volumes(writer) => writer.finish().await,
            Self::Bucket(writer) => writer.finish().await,
        }
    }
}

impl Reader {
    /// Reads up to `length` bytes, at most one chunk or one network read; empty only at the end.
    pub(crate) async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        match self {
            Self::Local(reader) => reader.read(offset, length).await,
            Self::Peer(reader) => reader.read(offset, length).await,
            Self::Bucket(reader) => reader.read(offset, length).await,
        }
    }

    /// Like [`Reader::read`], but returns a file range where the bytes can be sent without copying.
    pub(crate) async fn read_zero_copy(&mut self, offset: u64, length: usize) -> Result<Piece, Error> {
        if let Self::Local(reader) = self
            && let Some(part) = reader.part(offset, length)
        {
            return Ok(Piece::File(part));
        }
        Ok(Piece::Bytes(self.read(offset, length).await?))
    }
}
