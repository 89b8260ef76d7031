//! Keeps a server from executing writes: first by making them wait, and after a while by refusing them.
//!
//! A failover takes a few seconds. Clients get over a write that waits that long, but not over an error: a Celery worker exits
//! on `NOREPLICAS` or `READONLY`. Valkey checks for both errors before it pauses a client, so a hold must turn the checks off.
//! Each change of the gate therefore closes the new barrier before it opens the old one.

use std::time::Duration;

use flynn_sirenia::MAX_HOLD_DURATION;
use flynn_types::error::with_causes;
use tokio::time::Instant;
use tracing::debug;

use crate::database::Valkey;
use crate::settings::UNREACHABLE_REPLICA_COUNT;
use crate::{Connection, ValkeyError};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A hundred years. Only the peer ends a pause, because the checks are off meanwhile.
const PAUSE_MILLISECONDS: &str = "3153600000000";

/// The caller of each change holds the lock `changing`.
impl Valkey {
    pub(crate) fn holds_writes(&self) -> bool {
        self.held_since.borrow().is_some()
    }

    /// Makes writes wait. A standby must be detached, because the pause would also stop its replication.
    pub(crate) async fn hold_writes(&self, server: &mut Connection) -> Result<(), ValkeyError> {
        // Recorded first, so that a pause ends also if this call is cancelled.
        self.held_since.send_modify(|since| *since = since.or(Some(Instant::now())));
        server.call(&["CLIENT", "PAUSE", PAUSE_MILLISECONDS, "WRITE"]).await?;
        server.set("min-replicas-to-write", "0").await?;
        server.set("replica-read-only", "no").await
    }

    /// Executes the waiting writes and all later ones, for as long as this many replicas are connected.
    pub(crate) async fn allow_writes(&self, server: &mut Connection, min_replicas: &str) -> Result<(), ValkeyError> {
        server.set("min-replicas-to-write", min_replicas).await?;
        server.set("replica-read-only", "yes").await?;
        server.call(&["CLIENT", "UNPAUSE"]).await?;
        self.held_since.send_replace(None);
        Ok(())
    }

    pub(crate) async fn refuse_writes(&self, server: &mut Connection) -> Result<(), ValkeyError> {
        self.allow_writes(server, UNREACHABLE_REPLICA_COUNT).await
    }

    pub(crate) async fn end_long_holds(&self) -> ! {
        let is_overdue = || self.held_since.borrow().is_some_and(|since| since.elapsed() >= MAX_HOLD_DURATION);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if !is_overdue() {
                continue;
            }

            let _changing = self.changing.lock().await;
            let refusal = async { self.refuse_writes(&mut self.connect().await?).await };
            if is_overdue()
                && let Err(err) = refusal.await
            {
                debug!(err = with_causes(&err), "cannot refuse the waiting writes");
            }
        }
    }
}
