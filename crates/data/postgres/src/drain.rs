//! Closes the connections of a primary that stops, each between two transactions.

use flynn_sirenia::TRANSACTION_GRACE_PERIOD;
use flynn_types::error::with_causes;
use tracing::info;

use crate::database::Postgres;
use crate::error::PostgresError;
use crate::sql::POLL_INTERVAL;

/// Ends the idle sessions, and returns whether any other session is left. A session may begin a statement just before the signal
/// arrives. That is safe, because a terminated session never acknowledges a commit that waits for the sync.
const CLOSE_IDLE_SESSIONS: &str = "
    SELECT count(*) > count(CASE WHEN state = 'idle' THEN pg_terminate_backend(pid) END)
    FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";

impl Postgres {
    /// The caller must stop the server afterwards, which closes the remaining connections.
    pub(crate) async fn drain_connections(&self) {
        match tokio::time::timeout(TRANSACTION_GRACE_PERIOD, self.close_sessions_when_idle()).await {
            Ok(Ok(())) => {}
            Ok(Err(err)) => info!(err = with_causes(&err), "cannot wait for open transactions: stopping anyway"),
            Err(_) => info!("some transactions did not finish in time: closing their connections"),
        }
    }

    async fn close_sessions_when_idle(&self) -> Result<(), PostgresError> {
        let Some(server) = self.running() else { return Ok(()) };
        let mut sql = self.sql().await?;
        server.refuse_connections();
        while sql.query_bool(CLOSE_IDLE_SESSIONS).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
