//! Deletes apps, releases and their files. Every step is safe to repeat.

mod app;
mod old_releases;
mod release_files;

pub(crate) use app::run as app;
pub(crate) use old_releases::run as old_releases;
pub(crate) use release_files::run as release_files;

use flynn_controller_client::ClientError;
use flynn_store::{self as store, NewEvent};

use crate::Context;
use crate::queue::{JobOutcome, Lease, LeaseError};

#[derive(Debug, thiserror::Error)]
enum DeletionError {
    #[error("the controller: {0}")]
    Controller(#[from] ClientError),
    #[error("the database: {0}")]
    Database(#[from] sqlx::Error),
    #[error("delete {uri}: {reason}")]
    File { uri: String, reason: String },
    #[error(transparent)]
    Lease(#[from] LeaseError),
}

impl From<store::Error> for DeletionError {
    fn from(err: store::Error) -> Self {
        Self::Database(err.into())
    }
}

impl DeletionError {
    /// Writes an event for this failed attempt and returns the job's outcome.
    async fn report(self, context: &Context, event: impl FnOnce(String) -> NewEvent) -> JobOutcome {
        if matches!(self, Self::Lease(LeaseError::Lost)) {
            return JobOutcome::Lost;
        }
        let insert = async { event(self.to_string()).insert(&mut *context.pool.acquire().await?).await };
        if let Err(err) = insert.await {
            tracing::debug!(%err, "cannot write the failure event");
        }
        JobOutcome::Failed(self.to_string())
    }
}

/// Deletes the job and writes its event, in one transaction.
async fn finish_with_event(context: &Context, lease: &Lease, event: NewEvent) -> Result<(), LeaseError> {
    let mut transaction = context.pool.begin().await?;
    lease.finish_in(&mut transaction).await?;
    event.insert(&mut transaction).await?;
    Ok(transaction.commit().await?)
}

/// Deletes a file of the blob store.
async fn delete_file(context: &Context, uri: &str) -> Result<(), DeletionError> {
    match context.blobstore.send(http::Method::DELETE, uri).await {
        Ok(()) => Ok(()),
        Err(err) if err.is_not_found() => Ok(()),
        Err(err) => {
            let reason = err.status().map_or_else(|| err.to_string(), |status| format!("unexpected status {status}"));
            Err(DeletionError::File { uri: uri.to_owned(), reason })
        }
    }
}
