//! What requests ask for, with names and contents in agreement.
//!
//! A content is whole before it gets its name, and goes after it has lost it. What is left without a name when a process ends
//! in between is never seen, and [`Store::clean_up`] removes it.

mod appending;
mod cleaning;
mod draft;
mod moving;
mod reading;

pub(crate) use self::reading::ContentSource;

use axum::body::Body;
use http::HeaderMap;
use sqlx::{PgPool, Postgres, Transaction};
use tokio_util::task::TaskTracker;

use self::draft::Purpose;
use crate::backend::volumes::{Member, Volumes};
use crate::backend::{BackendError, Backends};
use crate::error::Error;
use crate::files::{self, File};
use crate::incoming::Incoming;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Store {
    pool: PgPool,
    backends: Backends,
    /// Removing what got no name.
    tasks: TaskTracker,
}

impl Store {
    pub(crate) fn new(pool: PgPool, backends: Backends) -> Self {
        Self { pool, backends, tasks: TaskTracker::new() }
    }

    /// Takes part in backends whose contents are on volumes of instances.
    pub(crate) async fn join(&self, member: &Member) -> Result<(), BackendError> {
        self.backends.join(member).await
    }

    /// Those backends.
    pub(crate) fn volumes(&self) -> Vec<Volumes> {
        self.backends.volumes()
    }

    /// Waits until what got no name is removed.
    pub(crate) async fn close(&self) {
        self.tasks.close();
        self.tasks.wait().await;
        self.pool.close().await;
    }

    /// Whether the database answers.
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
        let mut incoming = Incoming::new(body);
        // Nothing is begun for a client that sends nothing.
        let first = incoming.next().await?;
        let mut draft = self.draft(name, content_type, self.backends.default(), None, incoming.length()).await?;
        draft.take(first, incoming).await?;
        self.settle(draft.finish().await?, Purpose::Replace(headers)).await
    }

    /// Gives a copy of a file a name that is free.
    pub(crate) async fn copy(&self, from: &str, to: &str) -> Result<(), Error> {
        let file = self.find(from).await?;
        if files::find(&mut *flynn_database::acquire(&self.pool).await?, to).await?.is_some() {
            return Err(Error::Exists);
        }
        self.settle(self.duplicate(&file, to).await?, Purpose::Add).await
    }

    /// Removes a file and everything below it.
    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        let mut transaction = begin(&self.pool).await?;
        let unnamed = files::remove_name(&mut transaction, name).await?;
        transaction.commit().await?;
        self.remove(unnamed).await;
        Ok(())
    }
}

async fn begin(pool: &PgPool) -> Result<Transaction<'static, Postgres>, Error> {
    let mut transaction = flynn_database::begin(pool).await?;
    patient(&mut transaction).await?;
    Ok(transaction)
}

/// Clients may be slow; how slow, is limited elsewhere.
async fn patient(transaction: &mut Transaction<'static, Postgres>) -> Result<(), sqlx::Error> {
    let set = sqlx::query("SET LOCAL idle_in_transaction_session_timeout = '5min'");
    set.execute(&mut **transaction).await.map(drop)
}
