//! Keeps the log that the archive lacks, with a replication slot on every peer. PostgreSQL does not replicate physical slots.
//!
//! The slot exists only while the controller asks for it, and while its log is within the limit of [`flynn_sirenia::LogHold`].
//! Meanwhile, `max_slot_wal_keep_size` is at least that limit, because the server has only one such setting for all slots.

use std::time::Duration;

use flynn_types::error::with_causes;
use tracing::{info, warn};

use crate::database::Postgres;
use crate::error::PostgresError;
use crate::lsn::Lsn;
use crate::sql::{ARCHIVE_SLOT, Sql};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// After dropping a slot that held more, the peer frees the space at once. An idle server makes no checkpoint by itself.
const CHECKPOINT_THRESHOLD_BYTES: u64 = 256 << 20;

/// The archive needs all of its log or none: it starts again after a missing part. A standby may be behind the archive.
fn is_worth_keeping(archived: u64, oldest: u64, end: u64, limit_bytes: u64) -> bool {
    limit_bytes > 0 && oldest <= archived && end.saturating_sub(archived) <= limit_bytes
}

impl Postgres {
    /// Runs in every role. `reserve_bytes` is the operator's `DISK_RESERVE`.
    pub(crate) async fn maintain_archive_slot(&self, reserve_bytes: Option<u64>) -> ! {
        // Spares a server without an archive the connections.
        let mut may_have_slot = true;
        let mut has_failed = false;
        loop {
            self.log_hold.wait_until_changed(CHECK_INTERVAL).await;
            let archived = self.log_hold.position();
            if self.running().is_none() || (archived.is_none() && !may_have_slot) {
                continue;
            }

            let outcome = self.update_archive_slot(archived, reserve_bytes).await;
            // A single failure is normal while the server starts or stops.
            if has_failed && let Err(err) = &outcome {
                warn!(err = with_causes(err), "cannot update the slot of the archive: retrying");
            }
            has_failed = outcome.is_err();
            may_have_slot = has_failed || archived.is_some() || self.has_raised_slot_limit();
        }
    }

    async fn update_archive_slot(
        &self,
        archived: Option<u64>,
        reserve_bytes: Option<u64>,
    ) -> Result<(), PostgresError> {
        let mut sql = self.sql().await?;
        let (oldest, end) = (sql.oldest_wal().await?, sql.end().await?);
        let limit_bytes = self.log_hold.limit_bytes(reserve_bytes)?;

        match archived.filter(|archived| is_worth_keeping(*archived, oldest.0, end.0, limit_bytes)) {
            Some(archived) => {
                self.raise_slot_limit(&mut sql, limit_bytes).await?;
                advance_slot(&mut sql, Lsn(archived).min(end)).await?;
            }
            None => {
                self.raise_slot_limit(&mut sql, 0).await?;
                drop_slot(&mut sql, end).await?;
            }
        }
        self.admin_sessions.put(sql);
        Ok(())
    }
}

/// A new slot begins at the last checkpoint. Until the archive has passed that, `wal_keep_size` protects the log before it.
async fn advance_slot(sql: &mut Sql, position: Lsn) -> Result<(), PostgresError> {
    let slot = format!("FROM pg_replication_slots WHERE slot_name = '{ARCHIVE_SLOT}'");
    sql.execute(format!("SELECT pg_drop_replication_slot(slot_name) {slot} AND coalesce(wal_status, 'lost') = 'lost'"))
        .await?;
    sql.execute(format!(
        "SELECT pg_create_physical_replication_slot('{ARCHIVE_SLOT}', true) WHERE NOT EXISTS (SELECT {slot})"
    ))
    .await?;
    sql.execute(format!(
        "SELECT pg_replication_slot_advance(slot_name, '{position}') {slot} AND restart_lsn < '{position}'"
    ))
    .await?;
    Ok(())
}

async fn drop_slot(sql: &mut Sql, end: Lsn) -> Result<(), PostgresError> {
    let query = format!(
        "SELECT coalesce('{end}'::pg_lsn - restart_lsn, 0)::text FROM pg_replication_slots WHERE slot_name = '{ARCHIVE_SLOT}'"
    );
    let Some(held) = sql.query_text(&query).await? else { return Ok(()) };
    let held_bytes: u64 = held.parse().unwrap_or(0);

    info!(held_bytes, "no longer keeping log for the archive");
    sql.execute(format!("SELECT pg_drop_replication_slot('{ARCHIVE_SLOT}')")).await?;
    if held_bytes > CHECKPOINT_THRESHOLD_BYTES {
        sql.execute("CHECKPOINT").await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_kept_only_while_all_of_it_fits() {
        for (name, archived, limit_bytes, is_kept) in [
            ("within the limit", 150, 50, true),
            ("beyond the limit", 149, 50, false),
            ("its beginning is gone", 99, 500, false),
            ("a standby is behind the archive", 300, 50, true),
            ("the disk has no room", 200, 0, false),
        ] {
            assert_eq!(is_worth_keeping(archived, 100, 200, limit_bytes), is_kept, "{name}");
        }
    }
}
