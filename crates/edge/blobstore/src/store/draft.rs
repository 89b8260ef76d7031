//! Contents on their way to a name: written, whole, and then the file's, or gone without a trace.

use bytes::Bytes;
use http::HeaderMap;
use sqlx::postgres::types::Oid;
use sqlx::{PgPool, Postgres, Transaction};
use tokio_util::task::TaskTracker;
use tracing::warn;
use uuid::Uuid;

use super::{Store, begin};
use crate::backend::{Backend, PIECE, Writing, large_object};
use crate::conditions::{Validators, may_replace};
use crate::digest::{Digest, Hash};
use crate::error::Error;
use crate::files::{self, Arrived, File, Measured, Old};
use crate::incoming::{Incoming, Measure, Measuring, position};

/// A content that is being written.
pub(crate) struct Draft<'a> {
    name: &'a str,
    content_type: &'a str,
    measuring: Measuring,
    place: Written<'a>,
}

enum Written<'a> {
    Database(Transaction<'static, Postgres>, Oid),
    Outside(Writing, Outside<'a>),
}

/// A content that can be given its name.
pub(crate) struct Whole<'a> {
    name: &'a str,
    content_type: &'a str,
    pub(crate) measured: Measured,
    place: Destination<'a>,
}

enum Destination<'a> {
    Database(Transaction<'static, Postgres>, Oid),
    Outside(Outside<'a>),
}

/// What there is of a content outside of the database. Dropped without a name, it is removed, and its row forgotten.
pub(crate) struct Outside<'a> {
    backend: Backend,
    backend_name: &'a str,
    object: Uuid,
    row: Uuid,
    pool: PgPool,
    tasks: TaskTracker,
    named: bool,
}

/// Why a content gets a name, which decides whether it may.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose<'a> {
    /// Whatever has the name loses it, if these headers have nothing against that.
    Replace(&'a HeaderMap),
    /// The name must be free.
    Add,
    /// It is what this file has, and more.
    Append(&'a File),
    /// It is what this file has, somewhere else.
    Move(&'a File, Old),
}

impl Store {
    /// Begins a content in a backend; `None` is the database. `known` is the digest of a content that it begins with or is:
    /// they can be compared. `size` is 0 when nobody knows how long it becomes.
    pub(crate) async fn draft<'a>(
        &'a self,
        name: &'a str,
        content_type: &'a str,
        backend: Option<(&'a str, &Backend)>,
        known: Option<&Digest>,
        size: u64,
    ) -> Result<Draft<'a>, Error> {
        let hash = match (known, backend) {
            (Some(known), _) => known.hash,
            (None, Some((_, Backend::Local(_) | Backend::Volumes(_)))) => Hash::Sha256,
            (None, Some((_, Backend::Bucket(_))) | None) => Hash::Sha512,
        };
        let place = match backend {
            None => {
                let mut transaction = begin(&self.pool).await?;
                let object = large_object::create(&mut transaction).await?;
                Written::Database(transaction, object)
            }
            Some(backend) => {
                let outside = self.expect(name, content_type, backend).await?;
                Written::Outside(outside.backend.create(outside.object, content_type, size).await?, outside)
            }
        };
        Ok(Draft { name, content_type, measuring: Measuring::new(hash), place })
    }

    async fn expect<'a>(
        &self,
        name: &str,
        content_type: &str,
        (backend_name, backend): (&'a str, &Backend),
    ) -> Result<Outside<'a>, Error> {
        let object = Uuid::new_v4();
        let mut connection = flynn_database::acquire(&self.pool).await?;
        let row = files::reserve(&mut connection, name, content_type, backend_name, object).await?;
        let (backend, pool, tasks) = (backend.clone(), self.pool.clone(), self.tasks.clone());
        Ok(Outside { backend, backend_name, object, row, pool, tasks, named: false })
    }

    /// A second content with the bytes of a file, in the same backend.
    pub(crate) async fn duplicate<'a>(&'a self, file: &'a File, name: &'a str) -> Result<Whole<'a>, Error> {
        let place = match file.place().ok_or(Error::NotFound)? {
            files::ContentLocation::LargeObject(object) => {
                let mut transaction = begin(&self.pool).await?;
                let copy = large_object::copy(&mut transaction, object, file.size).await?;
                Destination::Database(transaction, copy)
            }
            files::ContentLocation::Object(object) => {
                let backend = self.backends.of(&file.backend).await?;
                let outside = self.expect(name, &file.content_type, (&file.backend, &backend)).await?;
                let size = file.size.unsigned_abs();
                outside.backend.copy(object, outside.object, size, &file.content_type).await?;
                Destination::Outside(outside)
            }
        };
        Ok(Whole { name, content_type: &file.content_type, measured: file.measured(), place })
    }

    /// Gives a content its name, if its purpose agrees with the file that has it now.
    pub(crate) async fn settle(&self, whole: Whole<'_>, purpose: Purpose<'_>) -> Result<(), Error> {
        let Whole { name, content_type, measured, place } = whole;
        let (mut transaction, arrived, outside) = match place {
            Destination::Database(transaction, object) => (transaction, Arrived::LargeObject(object), None),
            Destination::Outside(outside) => {
                let arrived =
                    Arrived::Object { row: outside.row, backend: outside.backend_name, object: outside.object };
                (begin(&self.pool).await?, arrived, Some(outside))
            }
        };
        files::lock_name(&mut transaction, name).await?;
        purpose.agrees(files::find(&mut transaction, name).await?.as_ref())?;
        let unnamed = match purpose {
            Purpose::Move(file, old) => {
                let grace = self.backends.grace(&file.backend);
                let moved = files::record_move(&mut transaction, file, &measured, arrived, old, grace).await?;
                moved.ok_or(Error::NotFound)?
            }
            Purpose::Replace(_) | Purpose::Add | Purpose::Append(_) => {
                let named = files::assign_name(&mut transaction, name, content_type, &measured, arrived).await?;
                named.ok_or(Error::Late)?
            }
        };
        if let Some(mut outside) = outside {
            // Whether a commit whose answer is lost was done is not known: the row tells whoever cleans up.
            outside.named = true;
        }
        transaction.commit().await?;
        self.remove(unnamed).await;
        Ok(())
    }
}

impl Purpose<'_> {
    fn agrees(&self, there: Option<&File>) -> Result<(), Error> {
        match (self, there) {
            (Self::Replace(headers), there) if !may_replace(headers, there.map(Validators::of).as_ref()) => {
                Err(Error::Precondition)
            }
            (Self::Replace(_), _) | (Self::Add, None) => Ok(()),
            (Self::Add, Some(_)) => Err(Error::Exists),
            (Self::Append(_) | Self::Move(..), None) => Err(Error::NotFound),
            (Self::Append(file), Some(there)) if !there.is_still(file) => {
                Err(Error::Offset { size: there.size, offset: file.size })
            }
            (Self::Move(file, _), Some(there)) if !there.is_still(file) || there.place() != file.place() => {
                Err(Error::Changed)
            }
            (Self::Append(_) | Self::Move(..), Some(_)) => Ok(()),
        }
    }
}

impl<'a> Draft<'a> {
    pub(crate) async fn write(&mut self, piece: Bytes) -> Result<(), Error> {
        let (offset, place, measuring) = (position(self.measuring.size()), &mut self.place, &mut self.measuring);
        let writing = async {
            match place {
                Written::Database(transaction, object) => {
                    Ok(large_object::write(transaction, *object, offset, &piece).await?)
                }
                Written::Outside(writing, _) => writing.write(piece.clone()).await,
            }
        };
        tokio::try_join!(writing, measuring.add(piece.clone())).map(|_| ())
    }

    /// What has been written so far.
    pub(crate) async fn measured(&mut self) -> Result<Measured, Error> {
        self.measuring.measured().await
    }

    /// Writes a piece and all that comes behind it, each while the next one comes.
    pub(crate) async fn take(&mut self, first: Option<Bytes>, mut incoming: Incoming) -> Result<(), Error> {
        let mut piece = first;
        while let Some(bytes) = piece {
            ((), piece) = tokio::try_join!(self.write(bytes), incoming.next())?;
        }
        Ok(())
    }

    /// Makes the content last.
    pub(crate) async fn finish(mut self) -> Result<Whole<'a>, Error> {
        let measured = self.measured().await?;
        let place = match self.place {
            Written::Database(transaction, object) => Destination::Database(transaction, object),
            Written::Outside(writing, outside) => {
                writing.finish().await?;
                Destination::Outside(outside)
            }
        };
        Ok(Whole { name: self.name, content_type: self.content_type, measured, place })
    }
}

impl Whole<'_> {
    /// Reads the content again, and fails when it is not what was written.
    pub(crate) async fn verify(&mut self) -> Result<(), Error> {
        let hash = self.measured.digest.as_ref().map_or(Hash::Sha512, |digest| digest.hash);
        let mut measure = Measure::new(hash);
        match &mut self.place {
            Destination::Database(transaction, object) => loop {
                let piece = large_object::read(transaction, *object, position(measure.size()), PIECE).await?;
                if piece.is_empty() {
                    break;
                }
                measure.add(&piece);
            },
            Destination::Outside(outside) => {
                let mut reading = outside.backend.read(outside.object).await?;
                loop {
                    let piece = reading.read(measure.size(), PIECE).await?;
                    if piece.is_empty() {
                        break;
                    }
                    measure.add(&piece);
                }
            }
        }
        if measure.end() == self.measured { Ok(()) } else { Err(Error::Differs { name: self.name.to_owned() }) }
    }
}

impl Drop for Outside<'_> {
    fn drop(&mut self) {
        // Without a runtime the process ends, and others clean up.
        if self.named || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let (backend, pool, object, row) = (self.backend.clone(), self.pool.clone(), self.object, self.row);
        self.tasks.spawn(async move {
            let removed = backend.remove(object).await;
            let done = async {
                let mut connection = flynn_database::acquire(&pool).await?;
                match &removed {
                    Ok(()) => files::forget(&mut connection, row).await,
                    Err(_) => files::give_up(&mut connection, row).await,
                }
            };
            let done = done.await;
            if let Some(err) = removed.err().or(done.err().map(Error::Database)) {
                let err = &err as &dyn std::error::Error;
                warn!(%object, err, "what is left of a broken upload is removed later");
            }
        });
    }
}
