//! Appending to a file.

use axum::body::Body;
use bytes::Bytes;
use sqlx::postgres::types::Oid;
use sqlx::{Postgres, Transaction};

use super::draft::Operation;
use super::{Store, begin};
use crate::backend::{CHUNK_SIZE, large_object};
use crate::digest::HashAlgorithm;
use crate::error::Error;
use crate::files::{self, BlobLocation, File};
use crate::incoming::{ChunkedBody, Hasher, position};

impl Store {
    /// Appends to a file that has `offset` bytes.
    pub(crate) async fn append(&self, name: &str, offset: i64, body: Body) -> Result<(), Error> {
        let mut incoming = ChunkedBody::new(body);
        let first = incoming.next().await?;
        let mut transaction = begin(&self.pool).await?;
        files::lock_name(&mut transaction, name).await?;
        let file = files::find(&mut transaction, name).await?.ok_or(Error::NotFound)?;
        check_offset(&file, offset)?;
        match file.location().ok_or(Error::NotFound)? {
            BlobLocation::LargeObject(object) => append_in_place(transaction, file, object, first, incoming).await,
            BlobLocation::Object(_) => {
                transaction.rollback().await?;
                self.rewrite(name, offset, first, incoming).await
            }
        }
    }

    /// Appends to an immutable blob by writing a new one.
    async fn rewrite(&self, name: &str, offset: i64, first: Option<Bytes>, incoming: ChunkedBody) -> Result<(), Error> {
        let mut opened = self.open_direct(name).await?;
        let file = opened.file.clone();
        check_offset(&file, offset)?;
        let backend = self.backends.find(&file.backend).await?;
        let backend = backend.as_ref().map(|backend| (&*file.backend, backend));
        let size = file.size.unsigned_abs() + incoming.length();
        let mut draft = self.draft(name, &file.content_type, backend, file.digest.as_ref(), size).await?;
        opened.copy(&mut draft).await?;
        draft.write_body(first, incoming).await?;
        // Fails if the file has changed meanwhile.
        self.commit(draft.finish().await?, Operation::Append(&file)).await
    }
}

async fn append_in_place(
    mut transaction: Transaction<'static, Postgres>,
    file: File,
    object: Oid,
    first: Option<Bytes>,
    mut incoming: ChunkedBody,
) -> Result<(), Error> {
    let mut hasher = Hasher::new(HashAlgorithm::Sha512);
    while hasher.size() < file.size.unsigned_abs() {
        let existing = large_object::read(&mut transaction, object, position(hasher.size()), CHUNK_SIZE).await?;
        if existing.is_empty() {
            return Err(Error::Damaged { name: file.name });
        }
        hasher.add(&existing);
    }
    let mut chunk = first;
    while let Some(bytes) = chunk {
        large_object::write(&mut transaction, object, position(hasher.size()), &bytes).await?;
        hasher.add(&bytes);
        chunk = incoming.next().await?;
    }
    files::record_append(&mut transaction, file.file_id, &hasher.finish()).await?;
    Ok(transaction.commit().await?)
}

fn check_offset(file: &File, offset: i64) -> Result<(), Error> {
    if file.size == offset { Ok(()) } else { Err(Error::Offset { size: file.size, offset }) }
}
