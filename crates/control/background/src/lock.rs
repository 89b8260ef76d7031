//! Keeps other controllers from doing the same work.

use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::{PgConnection, PgPool, Postgres};

use crate::task::Outcome;

/// After a failover, two controllers may do the same work until the old holder's next check.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// A request is waiting for the lock, and each attempt is one cheap query.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Closing the connection releases the lock too, so a silent server is not worth waiting for.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// An advisory lock of PostgreSQL. It ends with its holder's connection, so a controller that dies releases it.
///
/// Class and name are a stored format: during an update, they exclude the controllers of the previous release.
pub struct Lock {
    class: &'static str,
    name: String,
}

/// A connection of the pool that may have got the lock. If its query is cancelled, it must not return to the pool.
struct Attempt(Option<PoolConnection<Postgres>>);

impl Drop for Attempt {
    fn drop(&mut self) {
        drop(self.0.take().map(PoolConnection::detach));
    }
}

impl Lock {
    pub fn new(class: &'static str, name: &str) -> Self {
        Self { class, name: name.to_owned() }
    }

    /// Does the work, unless another controller has the lock. Cancels the work and fails if the lock is lost, as in a failover.
    pub async fn run<E: From<sqlx::Error>>(
        &self,
        pool: &PgPool,
        work: impl Future<Output = Result<(), E>>,
    ) -> Result<Outcome, E> {
        let Some(mut holder) = self.try_acquire(pool).await? else { return Ok(Outcome::RunsElsewhere) };

        let result = tokio::select! {
            result = work => result,
            lost = wait_until_lost(&mut holder) => return Err(lost.into()),
        };

        // The server needs a moment to notice a closed connection, and the next pass may start at once.
        let release = sqlx::query("SELECT pg_advisory_unlock_all()").execute(&mut holder);
        let _ = tokio::time::timeout(RELEASE_TIMEOUT, release).await;
        result.map(|()| Outcome::Done)
    }

    /// Waits for the lock, and returns the connection that holds it until it is dropped.
    pub async fn acquire(&self, pool: &PgPool) -> sqlx::Result<PgConnection> {
        loop {
            if let Some(holder) = self.try_acquire(pool).await? {
                return Ok(holder);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn try_acquire(&self, pool: &PgPool) -> sqlx::Result<Option<PgConnection>> {
        let mut attempt = Attempt(None);
        let connection = attempt.0.insert(flynn_database::acquire(pool).await?);

        let query = sqlx::query_scalar("SELECT pg_try_advisory_lock(hashtext($1), hashtext($2))");
        let is_ours: bool = query.bind(self.class).bind(&self.name).fetch_one(&mut **connection).await?;

        // Without the lock, the connection returns to the pool.
        Ok(attempt.0.take().filter(|_| is_ours).map(PoolConnection::detach))
    }
}

async fn wait_until_lost(holder: &mut PgConnection) -> sqlx::Error {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if let Err(err) = sqlx::query("SELECT").execute(&mut *holder).await {
            return err;
        }
    }
}
