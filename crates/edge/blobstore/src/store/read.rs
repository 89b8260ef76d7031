//! Reads a file as it was when it was opened.

use std::collections::VecDeque;

use bytes::Bytes;
use flynn_http::Piece;
use futures_util::{Stream, stream};
use sqlx::postgres::types::Oid;
use sqlx::{Postgres, Transaction};
use url::Url;
use uuid::Uuid;

use super::draft::Draft;
use super::{Store, extend_idle_timeout};
use crate::backend::{Backend, CHUNK_SIZE, Reader, large_object};
use crate::error::Error;
use crate::files::{self, BlobLocation, Checksum, File};
use crate::incoming::position;
use crate::respond::Part;

/// How often to retry the lookup of a file whose blob was replaced concurrently.
const MAX_RETRIES: u32 = 5;

/// How a file is served.
pub(crate) enum BlobSource {
    Direct(OpenFile),
    /// By a redirect to a signed URL of an object store.
    Redirect(Url),
}

/// An open file. Later changes do not affect it.
pub(crate) struct OpenFile {
    pub(crate) file: File,
    content: Content,
}

enum Content {
    /// The transaction's snapshot keeps the large object readable after it is removed.
    LargeObject(Transaction<'static, Postgres>, Oid),
    /// An open blob outside of the database, which also stays readable.
    Object(Reader),
}

enum Lookup {
    OpenFile(OpenFile),
    External(File, Uuid),
}

impl Store {
    /// Opens a file for a client that can follow a redirect.
    pub(crate) async fn open(&self, name: &str) -> Result<BlobSource, Error> {
        let mut retries = 0;
        loop {
            let (file, object) = match self.look_up(name).await? {
                Lookup::OpenFile(opened) => return Ok(BlobSource::Direct(opened)),
                Lookup::External(file, object) => (file, object),
            };
            if let Backend::Bucket(bucket) = self.backends.get(&file.backend).await?
                && let Some(address) = bucket.signed_url(object).await?
            {
                return Ok(BlobSource::Redirect(address));
            }
            if let Some(opened) = self.read_external(file, object, &mut retries).await? {
                return Ok(BlobSource::Direct(opened));
            }
        }
    }

    /// Opens a file for reading by this process, in any backend.
    pub(crate) async fn open_direct(&self, name: &str) -> Result<OpenFile, Error> {
        let mut retries = 0;
        loop {
            match self.look_up(name).await? {
                Lookup::OpenFile(opened) => return Ok(opened),
                Lookup::External(file, object) => {
                    if let Some(opened) = self.read_external(file, object, &mut retries).await? {
                        return Ok(opened);
                    }
                }
            }
        }
    }

    async fn look_up(&self, name: &str) -> Result<Lookup, Error> {
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
        let mut transaction = flynn_database::begin_with(&self.pool, begin).await?;
        extend_idle_timeout(&mut transaction).await?;
        let file = files::find(&mut transaction, name).await?.ok_or(Error::NotFound)?;
        match file.location().ok_or(Error::NotFound)? {
            BlobLocation::LargeObject(object) => {
                Ok(Lookup::OpenFile(OpenFile { file, content: Content::LargeObject(transaction, object) }))
            }
            BlobLocation::Object(object) => {
                transaction.rollback().await?;
                Ok(Lookup::External(file, object))
            }
        }
    }

    /// Returns `None` if the lookup should be retried, because the blob may have just been replaced or moved.
    async fn read_external(&self, file: File, object: Uuid, retries: &mut u32) -> Result<Option<OpenFile>, Error> {
        match self.backends.get(&file.backend).await?.read(object).await {
            Ok(reader) => Ok(Some(OpenFile { file, content: Content::Object(reader) })),
            Err(err) if *retries >= MAX_RETRIES || matches!(err, Error::Unavailable { .. }) => Err(err),
            Err(_) => {
                *retries += 1;
                Ok(None)
            }
        }
    }
}

impl Content {
    /// Reads up to `length` bytes; empty only at the end.
    async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        match self {
            Self::LargeObject(transaction, object) => {
                Ok(large_object::read(transaction, *object, position(offset), length).await?)
            }
            Self::Object(reader) => reader.read(offset, length).await,
        }
    }

    /// Like [`Content::read`], but may return a file range to send without copying.
    async fn read_zero_copy(&mut self, offset: u64, length: usize) -> Result<Piece, Error> {
        match self {
            Self::LargeObject(..) => Ok(Piece::Bytes(self.read(offset, length).await?)),
            Self::Object(reader) => reader.read_zero_copy(offset, length).await,
        }
    }
}

impl OpenFile {
    /// Copies the whole file into an empty draft. Fails if it does not match the recorded size and digest.
    pub(crate) async fn copy(&mut self, draft: &mut Draft<'_>) -> Result<(), Error> {
        let Checksum { size, digest } = self.file.checksum();
        let mut offset = 0;
        while offset < size.unsigned_abs() {
            let chunk = self.content.read(offset, CHUNK_SIZE).await?;
            if chunk.is_empty() {
                break;
            }
            offset += chunk.len() as u64;
            draft.write(chunk).await?;
        }
        let read = draft.checksum().await?;
        let same = read.size == size && (digest.is_none() || read.digest == digest);
        if same { Ok(()) } else { Err(Error::Damaged { name: self.file.name.clone() }) }
    }

    /// Streams the parts of a response in chunks.
    pub(crate) fn stream(self, parts: VecDeque<Part>) -> impl Stream<Item = Result<Piece, Error>> + Send {
        stream::try_unfold((self, parts), |(mut opened, mut parts)| async move {
            while let Some(part) = parts.pop_front() {
                let range = match part {
                    Part::Text(text) => return Ok(Some((Piece::Bytes(text), (opened, parts)))),
                    Part::Content(range) if range.is_empty() => continue,
                    Part::Content(range) => range,
                };
                let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
                let chunk = opened.content.read_zero_copy(range.start, length).await?;
                if chunk.is_empty() {
                    return Err(Error::Damaged { name: opened.file.name });
                }
                parts.push_front(Part::Content(range.start + chunk.len() as u64..range.end));
                return Ok(Some((chunk, (opened, parts))));
            }
            Ok(None)
        })
    }
}
