//! The stages of a new blob: it is written, finished, and then either committed under a name or removed.

use bytes::Bytes;
use http::HeaderMap;
use sqlx::postgres::types::Oid;
use sqlx::{PgPool, Postgres, Transaction};
use tokio_util::task::TaskTracker;
use tracing::warn;
use uuid::Uuid;

use super::{Store, begin};
use crate::backend::{Backend, CHUNK_SIZE, Writer, large_object};
use crate::conditions::{Validators, may_replace};
use crate::digest::{Digest, HashAlgorithm};
use crate::error::Error;
use crate::files::{self, Checksum, File, OldBlobPolicy, UploadedBlob};
use crate::incoming::{BackgroundHasher, ChunkedBody, Hasher, position};

/// A blob that is being written.
pub(crate) struct Draft<'a> {
    name: &'a str,
    content_type: &'a str,
    hasher: BackgroundHasher,
    location: DraftWriter<'a>,
}

enum DraftWriter<'a> {
    Database(Transaction<'static, Postgres>, Oid),
    External(Writer, External<'a>),
}

/// A complete blob that can be committed.
pub(crate) struct FinishedDraft<'a> {
    name: &'a str,
    content_type: &'a str,
    pub(crate) checksum: Checksum,
    location: Destination<'a>,
}

enum Destination<'a> {
    Database(Transaction<'static, Postgres>, Oid),
    External(External<'a>),
}

/// A blob outside of the database, and its row. Dropping it before the commit removes both.
pub(crate) struct External<'a> {
    backend: Backend,
    backend_name: &'a str,
    object: Uuid,
    row: Uuid,
    pool: PgPool,
    tasks: TaskTracker,
    named: bool,
}

/// The operation that commits a blob. Each has its own precondition.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation<'a> {
    /// Replaces the current file, if the conditional headers allow it.
    Replace(&'a HeaderMap),
    /// The name must be free.
    Add,
    /// The blob extends this file.
    Append(&'a File),
    /// The blob is a copy of this file in another backend.
    Move(&'a File, OldBlobPolicy),
}

impl Store {
    /// Starts a blob in a backend; `None` is the database. The draft uses the algorithm of `source_digest`, so that
    /// copied data can be compared with its source. `size` is 0 if unknown.
    pub(crate) async fn draft<'a>(
        &'a self,
        name: &'a str,
        content_type: &'a str,
        backend: Option<(&'a str, &Backend)>,
        source_digest: Option<&Digest>,
        size: u64,
    ) -> Result<Draft<'a>, Error> {
        let hash = match (source_digest, backend) {
            (Some(source_digest), _) => source_digest.hash,
            (None, Some((_, Backend::Local(_) | Backend::Volumes(_)))) => HashAlgorithm::Sha256,
            (None, Some((_, Backend::Bucket(_))) | None) => HashAlgorithm::Sha512,
        };
        let location = match backend {
            None => {
                let mut transaction = begin(&self.pool).await?;
                let object = large_object::create(&mut transaction).await?;
                DraftWriter::Database(transaction, object)
            }
            Some((backend_name, backend)) => {
                let external = self.reserve(name, content_type, backend_name, backend).await?;
                DraftWriter::External(external.backend.create(external.object, content_type, size).await?, external)
            }
        };
        Ok(Draft { name, content_type, hasher: BackgroundHasher::new(hash), location })
    }

    async fn reserve<'a>(
        &self,
        name: &str,
        content_type: &str,
        backend_name: &'a str,
        backend: &Backend,
    ) -> Result<External<'a>, Error> {
        let object = Uuid::new_v4();
        let mut connection = flynn_database::acquire(&self.pool).await?;
        let row = files::reserve(&mut connection, name, content_type, backend_name, object).await?;
        let backend = backend.clone();
        let pool = self.pool.clone();
        let tasks = self.tasks.clone();
        Ok(External { backend, backend_name, object, row, pool, tasks, named: false })
    }

    /// Copies a file's blob within its backend.
    pub(crate) async fn duplicate<'a>(&'a self, file: &'a File, name: &'a str) -> Result<FinishedDraft<'a>, Error> {
        let location = match file.location().ok_or(Error::NotFound)? {
            files::BlobLocation::LargeObject(object) => {
                let mut transaction = begin(&self.pool).await?;
                let copy = large_object::copy(&mut transaction, object, file.size).await?;
                Destination::Database(transaction, copy)
            }
            files::BlobLocation::Object(object) => {
                let backend = self.backends.get(&file.backend).await?;
                let external = self.reserve(name, &file.content_type, &file.backend, &backend).await?;
                let size = file.size.unsigned_abs();
                external.backend.copy(object, external.object, size, &file.content_type).await?;
                Destination::External(external)
            }
        };
        Ok(FinishedDraft { name, content_type: &file.content_type, checksum: file.checksum(), location })
    }

    /// Assigns the name to a blob. Fails if the current file violates the operation's precondition.
    pub(crate) async fn commit(&self, finished: FinishedDraft<'_>, operation: Operation<'_>) -> Result<(), Error> {
        let FinishedDraft { name, content_type, checksum, location } = finished;
        let (mut transaction, uploaded, external) = match location {
            Destination::Database(transaction, object) => (transaction, UploadedBlob::LargeObject(object), None),
            Destination::External(external) => {
                let uploaded =
                    UploadedBlob::Object { row: external.row, backend: external.backend_name, object: external.object };
                (begin(&self.pool).await?, uploaded, Some(external))
            }
        };
        files::lock_name(&mut transaction, name).await?;
        operation.check_precondition(files::find(&mut transaction, name).await?.as_ref())?;
        let orphaned = match operation {
            Operation::Move(file, old) => {
                let grace = self.backends.grace(&file.backend);
                let moved = files::record_move(&mut transaction, file, &checksum, uploaded, old, grace).await?;
                moved.ok_or(Error::NotFound)?
            }
            Operation::Replace(_) | Operation::Add | Operation::Append(_) => {
                let named = files::assign_name(&mut transaction, name, content_type, &checksum, uploaded).await?;
                named.ok_or(Error::UploadExpired)?
            }
        };
        if let Some(mut external) = external {
            // A commit may succeed although its response is lost. Keep the blob, and let cleanup decide by the row.
            external.named = true;
        }
        transaction.commit().await?;
        self.remove(orphaned).await;
        Ok(())
    }
}

impl Operation<'_> {
    fn check_precondition(&self, current: Option<&File>) -> Result<(), Error> {
        match (self, current) {
            (Self::Replace(headers), current) if !may_replace(headers, current.map(Validators::of).as_ref()) => {
                Err(Error::Precondition)
            }
            (Self::Replace(_), _) | (Self::Add, None) => Ok(()),
            (Self::Add, Some(_)) => Err(Error::Exists),
            (Self::Append(_) | Self::Move(..), None) => Err(Error::NotFound),
            (Self::Append(file), Some(current)) if !current.is_unchanged_since(file) => {
                Err(Error::Offset { size: current.size, offset: file.size })
            }
            (Self::Move(file, _), Some(current))
                if !current.is_unchanged_since(file) || current.location() != file.location() =>
            {
                Err(Error::Changed)
            }
            (Self::Append(_) | Self::Move(..), Some(_)) => Ok(()),
        }
    }
}

impl<'a> Draft<'a> {
    pub(crate) async fn write(&mut self, chunk: Bytes) -> Result<(), Error> {
        let offset = position(self.hasher.size());
        let location = &mut self.location;
        let hasher = &mut self.hasher;
        let write = async {
            match location {
                DraftWriter::Database(transaction, object) => {
                    Ok(large_object::write(transaction, *object, offset, &chunk).await?)
                }
                DraftWriter::External(writer, _) => writer.write(chunk.clone()).await,
            }
        };
        tokio::try_join!(write, hasher.add(chunk.clone())).map(|_| ())
    }

    /// Returns the checksum of the data written so far.
    pub(crate) async fn checksum(&mut self) -> Result<Checksum, Error> {
        self.hasher.checksum().await
    }

    /// Writes `first` and the rest of the body. Receives the next chunk while it writes the previous one.
    pub(crate) async fn write_body(&mut self, first: Option<Bytes>, mut incoming: ChunkedBody) -> Result<(), Error> {
        let mut chunk = first;
        while let Some(bytes) = chunk {
            ((), chunk) = tokio::try_join!(self.write(bytes), incoming.next())?;
        }
        Ok(())
    }

    /// Finishes writing the blob.
    pub(crate) async fn finish(mut self) -> Result<FinishedDraft<'a>, Error> {
        let checksum = self.checksum().await?;
        let location = match self.location {
            DraftWriter::Database(transaction, object) => Destination::Database(transaction, object),
            DraftWriter::External(writer, external) => {
                writer.finish().await?;
                Destination::External(external)
            }
        };
        Ok(FinishedDraft { name: self.name, content_type: self.content_type, checksum, location })
    }
}

impl FinishedDraft<'_> {
    /// Reads the blob again, and fails when it is not what was written.
    pub(crate) async fn verify(&mut self) -> Result<(), Error> {
        let hash = self.checksum.digest.as_ref().map_or(HashAlgorithm::Sha512, |digest| digest.hash);
        let mut hasher = Hasher::new(hash);
        match &mut self.location {
            Destination::Database(transaction, object) => loop {
                let chunk = large_object::read(transaction, *object, position(hasher.size()), CHUNK_SIZE).await?;
                if chunk.is_empty() {
                    break;
                }
                hasher.add(&chunk);
            },
            Destination::External(external) => {
                let mut reader = external.backend.read(external.object).await?;
                loop {
                    let chunk = reader.read(hasher.size(), CHUNK_SIZE).await?;
                    if chunk.is_empty() {
                        break;
                    }
                    hasher.add(&chunk);
                }
            }
        }
        if hasher.finish() == self.checksum {
            Ok(())
        } else {
            Err(Error::VerificationFailed { name: self.name.to_owned() })
        }
    }
}

impl Drop for External<'_> {
    fn drop(&mut self) {
        // Without a runtime the process is exiting, and a later cleanup removes the blob.
        if self.named || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let backend = self.backend.clone();
        let pool = self.pool.clone();
        let object = self.object;
        let row = self.row;
        self.tasks.spawn(async move {
            let removed = backend.remove(object).await;
            let done = async {
                let mut connection = flynn_database::acquire(&pool).await?;
                match &removed {
                    Ok(()) => files::forget(&mut connection, row).await,
                    Err(_) => files::expire_upload(&mut connection, row).await,
                }
            };
            let done = done.await;
            if let Some(err) = removed.err().or(done.err().map(Error::Database)) {
                let err = &err as &dyn std::error::Error;
                warn!(%object, err, "cannot remove a failed upload: a later cleanup retries");
            }
        });
    }
}
