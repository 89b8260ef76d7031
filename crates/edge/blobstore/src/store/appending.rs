//! Appending to a file.

use axum::body::Body;
use bytes::Bytes;
use sqlx::postgres::types::Oid;
use sqlx::{Postgres, Transaction};

use super::draft::Purpose;
use super::{Store, begin};
use crate::backend::{PIECE, large_object};
use crate::digest::Hash;
use crate::error::Error;
use crate::files::{self, ContentLocation, File};
use crate::incoming::{Incoming, Measure, position};

impl Store {
    /// Appends to a file that has `offset` bytes.
    pub(crate) async fn append(&self, name: &str, offset: i64, body: Body) -> Result<(), Error> {
        let mut incoming = Incoming::new(body);
        let first = incoming.next().await?;
        let mut transaction = begin(&self.pool).await?;
        files::lock_name(&mut transaction, name).await?;
        let file = files::find(&mut transaction, name).await?.ok_or(Error::NotFound)?;
        ends_at(&file, offset)?;
        match file.place().ok_or(Error::NotFound)? {
            ContentLocation::LargeObject(object) => grow(transaction, file, object, first, incoming).await,
            ContentLocation::Object(_) => {
                transaction.rollback().await?;
                self.rewrite(name, offset, first, incoming).await
            }
        }
    }

    /// A longer content in place of one that cannot change.
    async fn rewrite(&self, name: &str, offset: i64, first: Option<Bytes>, incoming: Incoming) -> Result<(), Error> {
        let mut opened = self.open_here(name).await?;
        let file = opened.file.clone();
        ends_at(&file, offset)?;
        let backend = self.backends.find(&file.backend).await?;
        let backend = backend.as_ref().map(|backend| (&*file.backend, backend));
        let size = file.size.unsigned_abs() + incoming.length();
        let mut draft = self.draft(name, &file.content_type, backend, file.digest.as_ref(), size).await?;
        opened.copy(&mut draft).await?;
        draft.take(first, incoming).await?;
        // It may have changed meanwhile.
        self.settle(draft.finish().await?, Purpose::Append(&file)).await
    }
}

async fn grow(
    mut transaction: Transaction<'static, Postgres>,
    file: File,
    object: Oid,
    first: Option<Bytes>,
    mut incoming: Incoming,
) -> Result<(), Error> {
    let mut measure = Measure::new(Hash::Sha512);
    while measure.size() < file.size.unsigned_abs() {
        let known = large_object::read(&mut transaction, object, position(measure.size()), PIECE).await?;
        if known.is_empty() {
            return Err(Error::Damaged { name: file.name });
        }
        measure.add(&known);
    }
    let mut piece = first;
    while let Some(bytes) = piece {
        large_object::write(&mut transaction, object, position(measure.size()), &bytes).await?;
        measure.add(&bytes);
        piece = incoming.next().await?;
    }
    files::record_append(&mut transaction, file.file_id, &measure.end()).await?;
    Ok(transaction.commit().await?)
}

fn ends_at(file: &File, offset: i64) -> Result<(), Error> {
    if file.size == offset { Ok(()) } else { Err(Error::Offset { size: file.size, offset }) }
}
