//! Moves blobs to the default backend while they are served.

use sqlx::PgConnection;

use super::Store;
use super::draft::Operation;
use crate::error::Error;
use crate::files::{self, File, OldBlobPolicy};

/// Attempts to move a file that keeps changing.
const MAX_ATTEMPTS: u32 = 5;

impl Store {
    /// Name of the backend where new blobs go.
    pub(crate) fn default_backend(&self) -> &str {
        self.backends.default_name()
    }

    /// See [`Backends::refresh_records`].
    pub(crate) async fn refresh_backends(&self) -> Result<(), Error> {
        Ok(self.backends.refresh_records().await?)
    }

    /// Counts the files with this prefix that are not in the default backend.
    pub(crate) async fn count_unmigrated(&self, prefix: &str) -> Result<i64, Error> {
        Ok(files::count_unmigrated(&mut *flynn_database::acquire(&self.pool).await?, self.default_backend(), prefix)
            .await?)
    }

    /// Returns the next such files after `after`, ordered by name.
    pub(crate) async fn unmigrated(&self, prefix: &str, after: &str, limit: i64) -> Result<Vec<File>, Error> {
        let mut connection = flynn_database::acquire(&self.pool).await?;
        Ok(files::unmigrated(&mut connection, self.default_backend(), prefix, after, limit).await?)
    }

    /// Makes this process the one that moves files in the background, for as long as it keeps the connection; `None`
    /// when another one does.
    pub(crate) async fn lock_moves(&self) -> Result<Option<PgConnection>, Error> {
        let mut connection = flynn_database::connect(&self.pool.connect_options()).await?;
        let lock = sqlx::query_scalar("SELECT pg_try_advisory_lock(hashtext('flynn'), hashtext('moves'))");
        let locked: bool = lock.fetch_one(&mut connection).await?;
        Ok(locked.then_some(connection))
    }

    /// Moves a file's blob to the default backend, without affecting concurrent reads, writes and deletes. The file
    /// switches to the new blob only after that was read back and verified.
    pub(crate) async fn relocate(&self, name: &str, old: OldBlobPolicy) -> Result<(), Error> {
        for _ in 0..MAX_ATTEMPTS {
            match self.relocate_once(name, old).await {
                Err(Error::Changed) => {}
                // Deleted meanwhile.
                Err(Error::NotFound) => return Ok(()),
                moved => return moved,
            }
        }
        Err(Error::Changed)
    }

    async fn relocate_once(&self, name: &str, old: OldBlobPolicy) -> Result<(), Error> {
        let mut opened = self.open_direct(name).await?;
        let file = opened.file.clone();
        if file.backend == self.default_backend() {
            return Ok(());
        }
        let backend = self.backends.default();
        let digest = file.digest.as_ref();
        let size = file.size.unsigned_abs();
        let mut draft = self.draft(name, &file.content_type, backend, digest, size).await?;
        opened.copy(&mut draft).await?;
        // It may hold a database connection.
        drop(opened);
        let mut finished = draft.finish().await?;
        finished.verify().await?;
        self.commit(finished, Operation::Move(&file, old)).await
    }
}
