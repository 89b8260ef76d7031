//! File operations that keep names and blobs consistent.
//!
//! A blob is complete before it gets its name, and is removed only after it has lost it. A crash in between leaves an
//! orphan that clients never see and [`Store::clean_up`] removes.

mod append;
mod cleanup;
mod draft;
mod read;
mod relocate;

pub(crate) use self::read::BlobSource;

use std::time::Duration;

use axum::body::Body;
use http::HeaderMap;
use sqlx::{PgPool, Postgres, Transaction};
use tokio_util::task::TaskTracker;

use self::draft::Operation;
use crate::backend::volumes::{Member, Volumes};
use crate::backend::{BackendError, Backends};
use crate::error::Error;
use crate::files::{self, File};
use crate::incoming::ChunkedBody;

/// How long a shutdown waits for the removal of failed uploads. A later clean-up removes the rest.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Store {
    pool: PgPool,
    backends: Backends,
    /// Tasks that remove failed uploads.
    tasks: TaskTracker,
}

impl Store {
    pub(crate) fn new(pool: PgPool, backends: Backends) -> Self {
        Self { pool, backends, tasks: TaskTracker::new() }
    }

    /// Adds this instance's volume to each backend of type `volumes`.
    pub(crate) async fn join(&self, member: &Member) -> Result<(), BackendError> {
        self.backends.join(member).await
    }

    /// Returns the backends of type `volumes`.
    pub(crate) fn volumes(&self) -> Vec<Volumes> {
        self.backends.volumes()
    }

    /// Waits until failed uploads are removed, then closes the pool.
    pub(crate) async fn close(&self) {
        self.tasks.close();
        let _ = tokio::time::timeout(REMOVAL_TIMEOUT, self.tasks.wait()).await;
        flynn_database::close(&self.pool).await;
    }

    /// Fails unless the database responds.
    pub(crate) async fn check(&self) -> Result<(), sqlx::Error> {
        sqlx::query("SELECT 1").execute(&self.pool).await.map(drop)
    }

    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<String>, Error> {
        Ok(files::list(&mut *flynn_database::acquire(&self.pool).await?, directory).await?)
    }

    pub(crate) async fn find(&self, name: &str) -> Result<File, Error> {
        files::find(&mut *flynn_database::acquire(&self.pool).await?, name).await?.ok_or(Error::NotFound)
    }

    /// Creates or replaces a file, if the conditions of the request's headers hold.
    pub(crate) async fn put(
        &self,
        name: &str,
        content_type: &str,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<(), Error> {
        let mut incoming = ChunkedBody::new(body);
        // Reserve nothing until the client sends data.
        let first = incoming.next().await?;
        let mut draft = self.draft(name, content_type, self.backends.default(), None, incoming.length()).await?;
        draft.write_body(first, incoming).await?;
        self.commit(draft.finish().await?, Operation::Replace(headers)).await
    }

    /// Copies a file. Fails if `to` exists.
    pub(crate) async fn copy(&self, from: &str, to: &str) -> Result<(), Error> {
        let file = self.find(from).await?;
        if files::find(&mut *flynn_database::acquire(&self.pool).await?, to).await?.is_some() {
            return Err(Error::Exists);
        }
        self.commit(self.duplicate(&file, to).await?, Operation::Add).await
    }

    /// Removes a file and everything below it.
    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        let mut transaction = begin(&self.pool).await?;
        let orphaned = files::remove_name(&mut transaction, name).await?;
        transaction.commit().await?;
        self.remove(orphaned).await;
        Ok(())
    }
}

async fn begin(pool: &PgPool) -> Result<Transaction<'static, Postgres>, Error> {
    let mut transaction = flynn_database::begin(pool).await?;
    extend_idle_timeout(&mut transaction).await?;
    Ok(transaction)
}

/// Lets a transaction wait for a slow client. Clients have their own timeouts.
async fn extend_idle_timeout(transaction: &mut Transaction<'static, Postgres>) -> Result<(), sqlx::Error> {
    let set = sqlx::query("SET LOCAL idle_in_transaction_session_timeout = '5min'");
    set.execute(&mut **transaction).await.map(drop)
}
