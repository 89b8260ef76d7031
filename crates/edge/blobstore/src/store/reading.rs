//! Reading a file's content as it was when the reading began.

use std::collections::VecDeque;

use bytes::Bytes;
use flynn_http::Piece;
use futures_util::{Stream, stream};
use sqlx::postgres::types::Oid;
use sqlx::{Postgres, Transaction};
use url::Url;
use uuid::Uuid;

use super::draft::Draft;
use super::{Store, patient};
use crate::backend::{Backend, PIECE, Reading, large_object};
use crate::error::Error;
use crate::files::{self, ContentLocation, File, Measured};
use crate::incoming::position;
use crate::respond::Part;

/// How often a file is looked up again when its content was replaced just then.
const TRIES: u32 = 5;

/// Where a content can be had.
pub(crate) enum ContentSource {
    Here(Opened),
    /// At an address of an object store, for a while.
    Elsewhere(Url),
}

/// A file whose content can be read as it is now, whatever changes.
pub(crate) struct Opened {
    pub(crate) file: File,
    content: Content,
}

enum Content {
    /// With one view of names and large objects: what is removed meanwhile is there to the end.
    LargeObject(Transaction<'static, Postgres>, Oid),
    /// An open file: likewise.
    Object(Reading),
}

enum Looked {
    Opened(Opened),
    Outside(File, Uuid),
}

impl Store {
    /// A file for who can also be sent elsewhere.
    pub(crate) async fn open(&self, name: &str) -> Result<ContentSource, Error> {
        let mut tries = 0;
        loop {
            let (file, object) = match self.look(name).await? {
                Looked::Opened(opened) => return Ok(ContentSource::Here(opened)),
                Looked::Outside(file, object) => (file, object),
            };
            if let Backend::Bucket(bucket) = self.backends.of(&file.backend).await?
                && let Some(address) = bucket.address(object).await?
            {
                return Ok(ContentSource::Elsewhere(address));
            }
            if let Some(opened) = self.read_outside(file, object, &mut tries).await? {
                return Ok(ContentSource::Here(opened));
            }
        }
    }

    /// A file that is to be read here, wherever it is.
    pub(crate) async fn open_here(&self, name: &str) -> Result<Opened, Error> {
        let mut tries = 0;
        loop {
            match self.look(name).await? {
                Looked::Opened(opened) => return Ok(opened),
                Looked::Outside(file, object) => {
                    if let Some(opened) = self.read_outside(file, object, &mut tries).await? {
                        return Ok(opened);
                    }
                }
            }
        }
    }

    async fn look(&self, name: &str) -> Result<Looked, Error> {
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
        let mut transaction = flynn_database::begin_with(&self.pool, begin).await?;
        patient(&mut transaction).await?;
        let file = files::find(&mut transaction, name).await?.ok_or(Error::NotFound)?;
        match file.place().ok_or(Error::NotFound)? {
            ContentLocation::LargeObject(object) => {
                Ok(Looked::Opened(Opened { file, content: Content::LargeObject(transaction, object) }))
            }
            ContentLocation::Object(object) => {
                transaction.rollback().await?;
                Ok(Looked::Outside(file, object))
            }
        }
    }

    /// `None` when the content may have been replaced or moved just then.
    async fn read_outside(&self, file: File, object: Uuid, tries: &mut u32) -> Result<Option<Opened>, Error> {
        match self.backends.of(&file.backend).await?.read(object).await {
            Ok(reading) => Ok(Some(Opened { file, content: Content::Object(reading) })),
            Err(err) if *tries >= TRIES || matches!(err, Error::Unavailable { .. }) => Err(err),
            Err(_) => {
                *tries += 1;
                Ok(None)
            }
        }
    }
}

impl Content {
    /// The next bytes of a content; none is an error.
    async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, Error> {
        match self {
            Self::LargeObject(transaction, object) => {
                Ok(large_object::read(transaction, *object, position(offset), length).await?)
            }
            Self::Object(reading) => reading.read(offset, length).await,
        }
    }

    /// Like [`Content::read`], for who sends it to a client.
    async fn piece(&mut self, offset: u64, length: usize) -> Result<Piece, Error> {
        match self {
            Self::LargeObject(..) => Ok(Piece::Bytes(self.read(offset, length).await?)),
            Self::Object(reading) => reading.piece(offset, length).await,
        }
    }
}

impl Opened {
    /// Begins a draft with all of it, and fails when it is not what was recorded.
    pub(crate) async fn copy(&mut self, draft: &mut Draft<'_>) -> Result<(), Error> {
        let Measured { size, digest } = self.file.measured();
        let mut offset = 0;
        while offset < size.unsigned_abs() {
            let piece = self.content.read(offset, PIECE).await?;
            if piece.is_empty() {
                break;
            }
            offset += piece.len() as u64;
            draft.write(piece).await?;
        }
        let read = draft.measured().await?;
        let same = read.size == size && (digest.is_none() || read.digest == digest);
        if same { Ok(()) } else { Err(Error::Damaged { name: self.file.name.clone() }) }
    }

    /// The parts of an answer, piece by piece.
    pub(crate) fn stream(self, parts: VecDeque<Part>) -> impl Stream<Item = Result<Piece, Error>> + Send {
        stream::try_unfold((self, parts), |(mut opened, mut parts)| async move {
            while let Some(part) = parts.pop_front() {
                let range = match part {
                    Part::Text(text) => return Ok(Some((Piece::Bytes(text), (opened, parts)))),
                    Part::Content(range) if range.is_empty() => continue,
                    Part::Content(range) => range,
                };
                let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
                let piece = opened.content.piece(range.start, length).await?;
                if piece.is_empty() {
                    return Err(Error::Damaged { name: opened.file.name });
                }
                parts.push_front(Part::Content(range.start + piece.len() as u64..range.end));
                return Ok(Some((piece, (opened, parts))));
            }
            Ok(None)
        })
    }
}
