//! Hands out the write-ahead log for the archive, byte by byte, so that no segment has to be ended early.
//!
//! The server keeps `wal_keep_size` of it for its standbys anyway. An archive that falls further behind starts again.

use std::ops::Range;
use std::path::PathBuf;

use async_trait::async_trait;
use flynn_sirenia::log_archive::ArchivedLog;
use flynn_types::backup::LogMark;
use flynn_types::error::ApiError;
use tokio::process::Command;

use crate::database::Postgres;
use crate::dump_header::SETTINGS;
use crate::tenants::{query_error, unavailable};

const SEGMENT_BYTES: u64 = 16 << 20;
const TIMELINE: &str = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
/// Commits a transaction, because a recovery can only stop at a commit that is later than its target.
const MARK: &str = "SELECT pg_postmaster_start_time() || ' ' || left(pg_walfile_name(pg_logical_emit_message(true, 'flynn', '')), 8), now()";

/// Returns the script for [`flynn_sirenia::log_archive::replay`].
pub fn replay_script() -> String {
    include_str!("replay.sh").replace("SETTINGS_QUERY", &SETTINGS.replace("$1", ":'user'").replace("$2", ":'database'"))
}

#[async_trait]
impl ArchivedLog for Postgres {
    async fn mark(&self) -> Result<LogMark, ApiError> {
        let mut sql = self.sql_if_writable().await.map_err(unavailable)?;
        let (origin, time) = sqlx::query_as(MARK).fetch_one(sql.connection()).await.map_err(query_error)?;
        let position = sql.end().await.map_err(unavailable)?.0;
        let oldest = sql.oldest_wal().await.map_err(unavailable)?.0;
        sql.close().await;
        Ok(LogMark { origin, time, position, file_start: position - position % SEGMENT_BYTES, oldest })
    }

    async fn files(&self, positions: Range<u64>) -> Result<Vec<(PathBuf, Range<u64>)>, ApiError> {
        let mut sql = self.sql_if_writable().await.map_err(unavailable)?;
        let timeline = sql.query_text(TIMELINE).await.map_err(unavailable)?.unwrap_or_default();
        let end = positions.end.min(sql.end().await.map_err(unavailable)?.0);
        sql.close().await;

        let folder = self.volume_dir.database().join("pg_wal");
        let mut files = Vec::new();
        for segment in positions.start / SEGMENT_BYTES..end.div_ceil(SEGMENT_BYTES) {
            let (name, start) =
                (format!("{timeline}{:08X}{:08X}", segment >> 8, segment & 0xff), segment * SEGMENT_BYTES);
            files.push((folder.join(name), positions.start.saturating_sub(start)..SEGMENT_BYTES.min(end - start)));
        }

        // The first page after a failover still names the former timeline.
        let history = folder.join(format!("{timeline}.history"));
        files.extend(history.metadata().ok().map(|file| (history, 0..file.len())));
        Ok(files)
    }

    fn base_command(&self) -> Command {
        let server = self.local_options();
        let mut command = self.programs.command("pg_basebackup");
        command.args(["--pgdata=-", "--format=tar", "--wal-method=none", "--checkpoint=fast", "--no-manifest"]);
        command
            .env("PGHOST", server.get_host())
            .env("PGPORT", server.get_port().to_string())
            .env("PGSSLMODE", "disable");
        command.env("PGUSER", "flynn").env("PGPASSWORD", self.settings.password.current.expose());
        command
    }
}
