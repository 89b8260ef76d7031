//! Closes the connections of a primary that stops, each between two transactions.
//!
//! A `KILL` that hits a commit which waits for the sync acknowledges the commits of its whole group. So the peer closes
//! connections only while it has the global read lock, which waits for running commits and keeps new ones from starting.

use std::time::Duration;

use flynn_sirenia::TRANSACTION_GRACE_PERIOD;
use flynn_types::error::with_causes;
use tokio::time::Instant;
use tracing::warn;

use crate::database::MariaDb;
use crate::error::Result;
use crate::server::{DRAIN_TIMEOUT, STOP_TIMEOUT};
use crate::sql::Sql;

/// InnoDB refreshes its list of transactions only after nobody has read the list for 100 ms.
const CHECK_INTERVAL: Duration = Duration::from_millis(125);
/// All writes wait while the peer checks that the closed sessions have ended.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Apps connect over the network, and the peer's own sessions do not.
const IS_APP: &str = "host LIKE '%:%' AND user NOT RLIKE '^replica_'";
const IS_BETWEEN_TRANSACTIONS: &str = "(command = 'Sleep' OR state = 'Waiting for backup lock') \
    AND id NOT IN (SELECT trx_mysql_thread_id FROM information_schema.innodb_trx)";

impl MariaDb {
    pub(crate) async fn drain_and_stop(&self) {
        // This connection keeps its locks until the server ends.
        let Ok(mut sql) = self.sql().await else { return self.stop().await };

        let failure = match tokio::time::timeout(TRANSACTION_GRACE_PERIOD + DRAIN_TIMEOUT, drain(&mut sql)).await {
            Ok(Ok(())) => return self.process.stop(STOP_TIMEOUT).await,
            Ok(Err(err)) => with_causes(&err),
            Err(_) => "writes do not finish".to_owned(),
        };
        warn!(failure, "cannot close the connections: killing the server, so that no waiting commit is acknowledged");
        self.process.kill().await;
    }
}

/// Leaves the server read-only, with no commit in progress.
async fn drain(sql: &mut Sql) -> Result<()> {
    let deadline = Instant::now() + TRANSACTION_GRACE_PERIOD;
    stall_new_connections(sql).await?;
    let newest = sql.number("SELECT MAX(id) FROM information_schema.processlist").await?;
    let clients = format!("{IS_APP} AND id <= {newest}");

    loop {
        sql.execute("FLUSH TABLES WITH READ LOCK").await?;
        if Instant::now() >= deadline {
            break;
        }

        // No closed session may go on to a commit after the lock is released.
        let closed = close_sessions(sql, &format!("{clients} AND {IS_BETWEEN_TRANSACTIONS}")).await?;
        while sessions(sql, &clients).await?.iter().any(|id| closed.contains(id)) {
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
        if sessions(sql, &clients).await?.is_empty() {
            break;
        }

        sql.execute("UNLOCK TABLES").await?;
        tokio::time::sleep_until(deadline.min(Instant::now() + CHECK_INTERVAL)).await;
    }

    // The remaining clients find their connections closed, rather than a server that is read-only.
    close_sessions(sql, &clients).await?;
    sql.execute("SET GLOBAL read_only = ON").await
}

/// Keeps clients that connect again from beginning more transactions. The setting has no effect once `sql` is closed.
async fn stall_new_connections(sql: &mut Sql) -> Result<()> {
    let lock = rand::random::<u64>();
    let stall = format!("DO IF(IS_FREE_LOCK(''{lock}''), 0, SLEEP(60)); ");
    sql.execute(&format!("DO GET_LOCK('{lock}', 0); SET GLOBAL init_connect = CONCAT('{stall}', @@init_connect)")).await
}

async fn sessions(sql: &mut Sql, condition: &str) -> Result<Vec<u64>> {
    let rows = sql.rows(&format!("SELECT id AS id FROM information_schema.processlist WHERE {condition}")).await?;
    rows.iter().map(|row| row.number("id")).collect()
}

async fn close_sessions(sql: &mut Sql, condition: &str) -> Result<Vec<u64>> {
    let ids = sessions(sql, condition).await?;
    for id in &ids {
        let _ = sql.execute(&format!("KILL CONNECTION {id}")).await; // fails if the client has just left
    }
    Ok(ids)
}
