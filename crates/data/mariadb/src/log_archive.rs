//! Hands out the binary log for the archive. A position is the number of a file, followed by the offset in it.

use std::ops::Range;
use std::path::PathBuf;

use async_trait::async_trait;
use chrono::DateTime;
use flynn_sirenia::log_archive::ArchivedLog;
use flynn_sirenia::process::User;
use flynn_types::backup::LogMark;
use flynn_types::error::ApiError;
use tokio::process::Command;

use crate::database::MariaDb;
use crate::error::MariaDbError;
use crate::settings::{BINARY_LOG_DIR, CONFIGURATION_FILE, RUN_DIR, SOCKET_FILE};

/// For [`flynn_sirenia::log_archive::replay`].
pub const REPLAY_SCRIPT: &str = include_str!("replay.sh");

/// One transaction can make a file much longer than `max_binlog_size`.
const OFFSET_BITS: u32 = 38;

fn start_of(file: &str) -> Result<u64, MariaDbError> {
    let number = file.rsplit('.').next().and_then(|digits| digits.parse::<u64>().ok());
    Ok(number.ok_or_else(|| MariaDbError::NotANumber(file.to_owned()))? << OFFSET_BITS)
}

#[async_trait]
impl ArchivedLog for MariaDb {
    async fn mark(&self) -> Result<LogMark, ApiError> {
        let mut sql = self.sql_if_writable().await?;
        let time = DateTime::from_timestamp(sql.number("UNIX_TIMESTAMP()").await?.cast_signed(), 0).unwrap_or_default();
        let end = sql.row("SHOW BINLOG STATUS").await?;
        let file_start = start_of(&end.text("File")?)?;
        let oldest = match sql.rows("SHOW BINARY LOGS").await?.first() {
            Some(file) => start_of(&file.text("Log_name")?)?,
            None => file_start,
        };

        // A server gets a new id at each start.
        let origin = sql.number("@@server_id").await?.to_string();
        Ok(LogMark { origin, time, position: file_start + end.number("Position")?, file_start, oldest })
    }

    async fn files(&self, positions: Range<u64>) -> Result<Vec<(PathBuf, Range<u64>)>, ApiError> {
        let mut files = Vec::new();
        for number in positions.start >> OFFSET_BITS..=positions.end >> OFFSET_BITS {
            let (path, start) =
                (self.settings.path(BINARY_LOG_DIR).join(format!("binlog.{number:06}")), number << OFFSET_BITS);
            let length = path.metadata().map_err(MariaDbError::from)?.len();
            files.push((path, positions.start.saturating_sub(start)..length.min(positions.end - start)));
        }
        Ok(files)
    }

    fn base_command(&self) -> Command {
        let settings = &self.settings;
        // The program names every file, and says why it failed only at the end.
        let mut command = User::SERVER.command("bash");
        command.args(["-c", r#"exec mariadb-backup "$@" 2> >(tail -n 10 >&2)"#, "-"]);
        command.arg(settings.path_option("defaults-file", CONFIGURATION_FILE));
        command.args(["--backup", "--stream=mbstream", "--user=nobody"]);
        command.args([settings.path_option("socket", SOCKET_FILE), settings.path_option("target-dir", RUN_DIR)]);
        command
    }
}
