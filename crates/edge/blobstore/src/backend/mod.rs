//! Where contents are.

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

/// The backend that is always there: large objects in the database of the names.
pub(crate) const POSTGRES: &str = "postgres";
/// Contents are read and written in pieces of this many bytes; large objects have pages of 2 KiB.
pub(crate) const PIECE: usize = 256 * 1024;

/// A place for contents outside of the database. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) enum Backend {
    Local(Local),
    Volumes(Volumes),
    Bucket(Bucket),
}

/// A content that is being written; without [`Writing::finish`], nothing of it stays.
#[derive(Debug)]
pub(crate) enum Writing {
    Local(local::Writing),
    Volumes(Box<volumes::Writing>),
    Bucket(bucket::Writing),
}

/// A content that is being read.
pub(crate) enum Reading {
    Local(local::Reading),
    /// On the volume of another instance.
    Peer(Box<volumes::peer::Reading>),
    Bucket(bucket::Reading),
}

/// A backend that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    #[error("use the folder of the backend {name}")]
    Folder {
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
    LeftBehind { name: String, path: PathBuf },
    #[error("make the bucket {bucket} of the backend {name}: {reason}")]
    Make { name: String, bucket: String, reason: String },
    #[error("read and record the settings of backends")]
    Records(#[from] sqlx::Error),
}

impl Backend {
    /// Asks no store whether it answers.
    fn open(name: &str, kind: &Kind, pool: &PgPool) -> Result<Self, BackendError> {
        Ok(match kind {
            Kind::Local { path } => {
                Self::Local(Local::open(path).map_err(|err| BackendError::Folder { name: name.to_owned(), err })?)
            }
            Kind::Volumes(options) => Self::Volumes(Volumes::new(name, options, pool)),
            Kind::Bucket(provider) => Self::Bucket(provider.open(name)?),
        })
    }

    /// Begins a content of a type, under an id that nothing has. `size` is 0 when nobody knows it.
    pub(crate) async fn create(&self, object: Uuid, content_type: &str, size: u64) -> Result<Writing, Error> {
        Ok(match self {
            Self::Local(local) => Writing::Local(local.create(object).await?),
            Self::Volumes(volumes) => Writing::Volumes(Box::new(volumes.create(object, size).await?)),
            Self::Bucket(bucket) => Writing::Bucket(bucket.create(object, content_type).await?),
        })
    }

    pub(crate) async fn read(&self, object: Uuid) -> Result<Reading, Error> {
        Ok(match self {
            Self::Local(local) => Reading::Local(local.read(object).await?),
            Self::Volumes(volumes) => volumes.read(object).await?,
            Self::Bucket(bucket) => Reading::Bucket(bucket.read(object).await?),
        })
    }

    /// The `size` bytes of `object` as a second content.
    pub(crate) async fn copy(&self, object: Uuid, copy: Uuid, size: u64, content_type: &str) -> Result<(), Error> {
        match self {
            Self::Local(local) => local.copy(object, copy).await,
            Self::Volumes(volumes) => volumes.copy(object, copy, size).await,
            Self::Bucket(bucket) => bucket.copy(object, copy, size, content_type).await,
        }
    }

    /// Removes a content; one that is not there is no error.
    pub(crate) async fn remove(&self, object: Uuid) -> Result<(), Error> {
        match self {
            Self::Local(local) => local.remove(object).await,
            Self::Volumes(volumes) => volumes.remove(object).await,
            Self::Bucket(bucket) => bucket.remove(object).await,
        }
    }
}

impl Writing {
    pub(crate) async fn write(&mut self, piece: Bytes) -> Result<(), Error> {
        match self {
            Self::Local(writing) => writing.write(piece).await,
            Self::Volumes(writing) => writing.write(piece).await,
            Self::Bucket(writing) => writing.write(piece).await,
        }
    }

    /// Makes the content last.
    pub(crate) async fn finish(self) -> Result<(), Error> {
        match self {
            Self::Local(writing) => writing.finish().await,
            Self::Volumes(writing) => writing.finish().await,
            Self::Bucket(writing) => writing.finish().await,
        }
    }
}

impl Reading {
    /// Up to `length` bytes, at most a piece or what came at once; none only at the end.
    pub(crate) async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        match self {
            Self::Local(reading) => reading.read(offset, length).await,
            Self::Peer(reading) => reading.read(offset, length).await,
            Self::Bucket(reading) => reading.read(offset, length).await,
        }
    }

    /// Like [`Reading::read`], or where the bytes can be sent from as they are.
    pub(crate) async fn piece(&mut self, offset: u64, length: usize) -> Result<Piece, Error> {
        if let Self::Local(reading) = self
            && let Some(part) = reading.part(offset, length)
        {
            return Ok(Piece::File(part));
        }
        Ok(Piece::Bytes(self.read(offset, length).await?))
    }
}
