//! Hands out the write-ahead log for the archive, byte by byte, so that no segment has to be ended early.
//!
//! The server keeps `wal_keep_size` of it for its standbys anyway, and `archive_slot` keeps more while the archive is behind.
//!
//! A mark is a position up to which the sync has the log on its disk. Every peer that can take over has that part too, so the
//! archive continues on that peer's timeline.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use flynn_sirenia::LogHold;
use flynn_sirenia::log_archive::{ArchivedLog, Content, Frame, PIECE_BYTES};
use flynn_types::backup::LogMark;
use flynn_types::error::ApiError;
use tokio::process::Command;
use tokio::time::Instant;

use crate::database::Postgres;
use crate::dump_header::SETTINGS;
use crate::lsn::Lsn;
use crate::sql::Sql;
use crate::tenants::{query_error, unavailable};
use crate::timelines::{SEGMENT_BYTES, Timelines};

const TIMELINE: &str =
    "SELECT system_identifier::text, left(pg_walfile_name(pg_current_wal_lsn()), 8) FROM pg_control_system()";
/// Commits a transaction, because a recovery can only stop at a commit that is later than its target.
const MARK: &str = "SELECT now() FROM pg_logical_emit_message(true, 'flynn', '')";
/// A sync normally has a commit within milliseconds. The controller asks again in its next round.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the script for [`flynn_sirenia::log_archive::replay`].
pub fn replay_script() -> String {
    include_str!("replay.sh").replace("SETTINGS_QUERY", &SETTINGS.replace("$1", ":'user'").replace("$2", ":'database'"))
}

/// Polls, because a commit that waits for a lost sync has no timeout, and outlives its connection.
async fn wait_for_sync(sql: &mut Sql, position: Lsn) -> Result<(), ApiError> {
    let query = format!(
        "SELECT current_setting('synchronous_standby_names') = ''
           OR EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync' AND flush_lsn >= '{position}')"
    );

    let deadline = Instant::now() + SYNC_TIMEOUT;
    while !sql.query_bool(&query).await.map_err(unavailable)? {
        if Instant::now() > deadline {
            return Err(ApiError::conflict("the synchronous standby lacks the end of the log"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

impl Postgres {
    fn log_file(&self, name: &str) -> PathBuf {
        self.volume_dir.database().join("pg_wal").join(name)
    }

    /// Returns the timelines, and the history file of the present one. The first timeline has no such file.
    async fn timelines(&self, sql: &mut Sql) -> Result<(Timelines, Option<(String, Range<u64>)>), ApiError> {
        let (system, current): (String, String) =
            sqlx::query_as(TIMELINE).fetch_one(sql.connection()).await.map_err(query_error)?;

        let name = format!("{current}.history");
        let path = self.log_file(&name);
        let history = match tokio::fs::read_to_string(&path).await {
            Err(err) if err.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.map_err(|err| ApiError::conflict(format!("cannot read {}: {err}", path.display())))?,
        };

        let timelines = u32::from_str_radix(&current, 16).ok().and_then(|it| Timelines::parse(&system, it, &history));
        let timelines = timelines.ok_or_else(|| ApiError::conflict(format!("{} is damaged", path.display())))?;
        Ok((timelines, (!history.is_empty()).then_some((name, 0..history.len() as u64))))
    }
}

#[async_trait]
impl ArchivedLog for Postgres {
    async fn mark(&self) -> Result<LogMark, ApiError> {
        let mut sql = self.sql_if_writable().await.map_err(unavailable)?;
        let time = sqlx::query_scalar(MARK).fetch_one(sql.connection()).await.map_err(query_error)?;
        let position = sql.end().await.map_err(unavailable)?.0;
        wait_for_sync(&mut sql, Lsn(position)).await?;

        let origin = self.timelines(&mut sql).await?.0.origin();
        let oldest = sql.oldest_wal().await.map_err(unavailable)?.0;
        self.background_sessions.put(sql);
        Ok(LogMark { origin, time, position, file_start: position - position % SEGMENT_BYTES, oldest })
    }

    async fn continues(&self, origin: &str, position: u64) -> Result<bool, ApiError> {
        let mut sql = self.sql_if_writable().await.map_err(unavailable)?;
        let (timelines, _) = self.timelines(&mut sql).await?;
        let end = sql.end().await.map_err(unavailable)?.0;
        self.background_sessions.put(sql);

        // A peer that was copied recently lacks the files from before its copy.
        let has_files = || timelines.segments(position..end).iter().all(|(name, _)| self.log_file(name).exists());
        Ok(timelines.continues(origin, position) && has_files())
    }

    async fn piece_end(&self, positions: Range<u64>) -> Result<u64, ApiError> {
        let segment_start = positions.start - positions.start % SEGMENT_BYTES;
        Ok(positions.end.min(segment_start.saturating_add(PIECE_BYTES)))
    }

    async fn frames(&self, positions: Range<u64>) -> Result<Vec<Frame>, ApiError> {
        let mut sql = self.sql_if_writable().await.map_err(unavailable)?;
        let (timelines, history) = self.timelines(&mut sql).await?;
        let end = positions.end.min(sql.end().await.map_err(unavailable)?.0);
        self.background_sessions.put(sql);

        let mut frames = Vec::new();
        for (name, bytes) in timelines.segments(positions.start..end).into_iter().chain(history) {
            frames.push(Frame { offset: bytes.start, content: Content::File(self.log_file(&name), bytes), name });
        }
        Ok(frames)
    }

    fn hold(&self) -> &LogHold {
        &self.log_hold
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
