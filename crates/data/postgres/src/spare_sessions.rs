//! Keeps connections to the local server for a moment, for the next step of a takeover or the next status request.
//!
//! A new connection costs the server a process with cold caches, and a takeover would open a dozen while writes wait.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sqlx::Connection as _;
use tokio::time::Instant;

use crate::sql::Sql;

/// Counted from connecting. `DROP DATABASE` waits five seconds for other sessions to end.
const MAX_AGE: Duration = Duration::from_secs(3);

/// Idle connections that have the same settings.
#[derive(Default)]
pub(crate) struct SpareSessions(Arc<Mutex<Vec<Sql>>>);

impl SpareSessions {
    /// Returns a connection that works. The server may have restarted since its last use.
    pub(crate) async fn take(&self) -> Option<Sql> {
        let mut sql = self.0.lock().pop()?;
        tokio::time::timeout(MAX_AGE, sql.connection().ping()).await.ok()?.ok()?;
        Some(sql)
    }

    /// Takes a connection whose queries have ended, and whose settings are unchanged.
    pub(crate) fn put(&self, sql: Sql) {
        let expires_at = sql.connected_at + MAX_AGE;
        self.0.lock().push(sql);

        let sessions = Arc::clone(&self.0);
        tokio::spawn(async move {
            tokio::time::sleep_until(expires_at).await;
            let is_expired = |sql: &mut Sql| sql.connected_at + MAX_AGE <= Instant::now();
            let expired: Vec<_> = sessions.lock().extract_if(.., is_expired).collect();
            for sql in expired {
                sql.close().await;
            }
        });
    }
}
