//! The lease that gives one worker the exclusive right to run a job.

use std::time::Duration;

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use sqlx::{PgConnection, PgPool};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use flynn_tasks::Backoff;

/// How long a lease lasts.
pub(crate) const LEASE_SECONDS: f64 = 10.0;
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// A worker acts only while at least this much of its lease remains.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);
/// The timeout of one attempt at a query.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest delay before a failed job is retried.
const MAX_RETRY_DELAY_SECONDS: f64 = 86_400.0;
/// A job is abandoned after this many failures, about two days after the first.
const MAX_ATTEMPTS: i32 = 15;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaseError {
    /// Another worker has claimed the job, or it was deleted.
    #[error("another worker has claimed the job")]
    Lost,
    #[error(transparent)]
    Database(#[from] sqlx::Error),
}

/// The right to run a job, until it is lost or released.
#[derive(Debug)]
pub(crate) struct Lease {
    pool: PgPool,
    job: i64,
    expiry: Mutex<Expiry>,
    /// Cancelled when another worker has the job.
    pub(crate) lost: CancellationToken,
}

#[derive(Clone, Copy, Debug)]
struct Expiry {
    /// The value in the job's row.
    locked_until: DateTime<Utc>,
    /// No other worker claims the job before this time, by this process's clock.
    valid_until: Instant,
}

impl Lease {
    /// Counts the lease from `requested_at`, because the database cannot have started it earlier.
    pub(crate) fn new(pool: PgPool, job: i64, locked_until: DateTime<Utc>, requested_at: Instant) -> Self {
        let expiry = Expiry { locked_until, valid_until: requested_at + Duration::from_secs_f64(LEASE_SECONDS) };
        Self { pool, job, expiry: Mutex::new(expiry), lost: CancellationToken::new() }
    }

    fn expiry(&self) -> Expiry {
        *self.expiry.lock()
    }

    pub(crate) async fn renew_until_lost(&self) {
        let mut backoff = Backoff::new(Duration::from_millis(100), RENEW_INTERVAL);
        let mut delay = RENEW_INTERVAL;
        while self.lost.run_until_cancelled(tokio::time::sleep(delay)).await.is_some() {
            match self.renew().await {
                Ok(()) => {
                    backoff.reset();
                    delay = RENEW_INTERVAL;
                }
                Err(LeaseError::Lost) => break,
                Err(err) => {
                    debug!(job = self.job, %err, "cannot renew the lease");
                    delay = backoff.pause();
                }
            }
        }
    }

    /// Ensures that enough of the lease remains to act. Returns at once, unless renewals have been failing.
    pub(crate) async fn ensure_valid(&self) -> Result<(), LeaseError> {
        if self.lost.is_cancelled() {
            return Err(LeaseError::Lost);
        }
        if self.expiry().valid_until > Instant::now() + EXPIRY_MARGIN { Ok(()) } else { self.renew().await }
    }

    async fn renew(&self) -> Result<(), LeaseError> {
        let requested_at = Instant::now();
        let expiry = self.expiry();
        let update = sqlx::query_scalar(
            "UPDATE que_jobs SET locked_until = now() + make_interval(secs => $3)
             WHERE queue = '' AND job_id = $1 AND locked_until = $2 RETURNING locked_until",
        );
        let update = update.bind(self.job).bind(expiry.locked_until).bind(LEASE_SECONDS).fetch_optional(&self.pool);
        let updated = tokio::time::timeout(QUERY_TIMEOUT, update).await.map_err(|_| sqlx::Error::PoolTimedOut)??;
        match updated {
            Some(locked_until) => {
                let valid_until = requested_at + Duration::from_secs_f64(LEASE_SECONDS);
                *self.expiry.lock() = Expiry { locked_until, valid_until };
                Ok(())
            }
            // Another task renewed the lease in the meantime.
            None if self.expiry().locked_until != expiry.locked_until => Ok(()),
            None => {
                warn!(job = self.job, "lease lost: the job was deleted or claimed by another worker");
                self.lost.cancel();
                Err(LeaseError::Lost)
            }
        }
    }

    /// Deletes the job in the caller's transaction, so that it is deleted if and only if its result is stored.
    pub(crate) async fn finish_in(&self, sql: &mut PgConnection) -> Result<(), LeaseError> {
        // The first attempt may wait for a concurrent renewal; the second uses the renewed value.
        for _ in 0..2 {
            let delete = sqlx::query("DELETE FROM que_jobs WHERE queue = '' AND job_id = $1 AND locked_until = $2");
            let deleted = delete.bind(self.job).bind(self.expiry().locked_until).execute(&mut *sql).await?;
            if deleted.rows_affected() == 1 {
                return Ok(());
            }
        }
        Err(LeaseError::Lost)
    }

    /// Deletes the job.
    pub(crate) async fn finish(&self) -> Result<(), LeaseError> {
        self.finish_in(&mut *self.pool.acquire().await?).await
    }

    /// Lets other workers claim the job: at once, or after a delay if it failed. Abandons a job that failed too often.
    pub(crate) async fn release(&self, failure: Option<&str>) -> Result<(), sqlx::Error> {
        let update = sqlx::query(
            "UPDATE que_jobs SET locked_until = now(), last_error = coalesce($3, last_error),
                queue = CASE WHEN $3 IS NOT NULL AND error_count >= $5 - 1 THEN $6 ELSE queue END,
                error_count = CASE WHEN $3 IS NULL THEN error_count ELSE least(error_count, 1000000) + 1 END,
                run_at = CASE WHEN $3 IS NULL THEN run_at ELSE now() + make_interval(
                    secs => least(power(least(error_count, 1000000) + 1, 4) + 3, $4)) END
             WHERE queue = '' AND job_id = $1 AND locked_until = $2",
        );
        let update = update.bind(self.job).bind(self.expiry().locked_until).bind(failure.map(super::sanitize_text));
        let update = update.bind(MAX_RETRY_DELAY_SECONDS).bind(MAX_ATTEMPTS).bind(super::FAILED_QUEUE);
        update.execute(&self.pool).await?;
        Ok(())
    }
}
