//! Hands out the binary log for the archive. A position is the sequence number of a transaction, so it holds on every peer.
//!
//! A mark is a transaction of the peer's own that the sync has acknowledged. Every peer that can take over has that transaction,
//! and logs the same transactions after it, though in files of its own. So a piece has only transactions, each of them once, in
//! files named `transactions.AFTER-LAST`.
//!
//! Earlier releases archived the files `binlog.NUMBER` of one run of one server. The replay still reads those. Their origin is a
//! bare server id, which no origin of this release continues.

use std::fs::File;
use std::io::{self, BufReader};
use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use chrono::DateTime;
use flynn_sirenia::LogHold;
use flynn_sirenia::log_archive::{ArchivedLog, Content, Frame, PIECE_BYTES};
use flynn_sirenia::process::User;
use flynn_types::backup::LogMark;
use flynn_types::error::ApiError;
use tokio::process::Command;

use crate::binary_log::{self, LogFile, file_after};
use crate::database::MariaDb;
use crate::error::MariaDbError;
use crate::settings::{BINARY_LOG_DIR, CONFIGURATION_FILE, RUN_DIR, SOCKET_FILE};
use crate::sql::{Sql, sequence_number};

/// For [`flynn_sirenia::log_archive::replay`].
pub const REPLAY_SCRIPT: &str = include_str!("replay.sh");

/// Changes nothing, but is logged by every peer. The server has no variable for how far the sync has acknowledged its log.
const MARK: &str =
    "BEGIN; INSERT INTO flynn.generation VALUES (0, 0); DELETE FROM flynn.generation WHERE id = 0; COMMIT";
/// A sync normally has a commit within milliseconds. The controller asks again in its next round.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the origin of a GTID such as `0-17-4711`. A server gets a new id at each start, so an origin has only one history.
fn origin_of(gtid: &str) -> String {
    format!("gtid-{}", gtid.split('-').nth(1).unwrap_or_default())
}

/// `state` has the last transaction of each server id in this server's history.
fn is_in_history(state: &str, origin: &str, position: u64) -> bool {
    let mut gtids = state.split(',');
    gtids.any(|gtid| origin_of(gtid) == origin && sequence_number(gtid).is_ok_and(|last| last >= position))
}

/// A long piece ends with a file.
fn piece_end(files: &[LogFile], positions: Range<u64>) -> u64 {
    let mut bytes = 0;
    for file in files.iter().skip(file_after(files, positions.start).unwrap_or(0)) {
        if bytes >= PIECE_BYTES {
            return file.start.min(positions.end);
        }
        bytes += file.bytes;
    }
    positions.end
}

fn read_frames(files: &[LogFile], positions: Range<u64>) -> io::Result<Vec<Frame>> {
    let first = file_after(files, positions.start).ok_or_else(|| io::Error::other("its beginning is purged"))?;

    let mut frames = Vec::new();
    for (index, file) in files.iter().enumerate().skip(first) {
        let after = file.start.max(positions.start);
        let last = files.get(index + 1).map_or(positions.end, |next| next.start.min(positions.end));
        if after >= last {
            continue;
        }

        let excerpt = binary_log::excerpt(BufReader::new(File::open(&file.path)?), after, last)?;
        let name = format!("transactions.{after:020}-{last:020}");
        let mut offset = excerpt.head.len() as u64;
        frames.push(Frame { name: name.clone(), offset: 0, content: Content::Bytes(excerpt.head) });
        for range in excerpt.ranges {
            let length = range.end - range.start;
            frames.push(Frame { name: name.clone(), offset, content: Content::File(file.path.clone(), range) });
            offset += length;
        }
    }
    Ok(frames)
}

/// Returns the GTID of a new mark. A deposed primary cannot commit one, so it never vouches for a time of its successor.
async fn commit_mark(sql: &mut Sql) -> Result<String, ApiError> {
    // The commit goes on waiting after the timeout. Interrupting it would acknowledge the others of its group.
    let committed = tokio::time::timeout(SYNC_TIMEOUT, sql.execute(MARK)).await;
    committed.map_err(|_| ApiError::conflict("the synchronous standby lacks the end of the log"))??;

    Ok(sql.row("SELECT @@last_gtid AS gtid").await?.text("gtid")?)
}

impl MariaDb {
    pub(crate) async fn log_files(&self) -> Result<Vec<LogFile>, MariaDbError> {
        let dir = self.settings.path(BINARY_LOG_DIR);
        Ok(flynn_tasks::blocking(move || binary_log::list(&dir)).await??)
    }
}

#[async_trait]
impl ArchivedLog for MariaDb {
    async fn mark(&self) -> Result<LogMark, ApiError> {
        let mut sql = self.sql_if_writable().await?;
        let time = DateTime::from_timestamp(sql.number("UNIX_TIMESTAMP()").await?.cast_signed(), 0).unwrap_or_default();
        let gtid = commit_mark(&mut sql).await?;
        let position = sequence_number(&gtid)?;
        let oldest = self.log_files().await?.first().map_or(position, |file| file.start);

        // A series begins with the mark alone, since any transaction can be the first of a piece.
        Ok(LogMark { origin: origin_of(&gtid), time, position, file_start: position.saturating_sub(1), oldest })
    }

    async fn continues(&self, origin: &str, position: u64) -> Result<bool, ApiError> {
        let mut sql = self.sql_if_writable().await?;
        let state = sql.row("SELECT @@gtid_binlog_state AS state").await?.text("state")?;

        // A peer that was copied recently lacks the log from before its copy.
        let has_files = file_after(&self.log_files().await?, position).is_some();
        Ok(is_in_history(&state, origin, position) && has_files)
    }

    async fn piece_end(&self, positions: Range<u64>) -> Result<u64, ApiError> {
        Ok(piece_end(&self.log_files().await?, positions))
    }

    async fn frames(&self, positions: Range<u64>) -> Result<Vec<Frame>, ApiError> {
        let files = self.log_files().await?;
        let frames = flynn_tasks::blocking(move || read_frames(&files, positions)).await.flatten();
        frames.map_err(|err| ApiError::conflict(format!("cannot read the binary log: {err}")))
    }

    fn hold(&self) -> &LogHold {
        &self.log_hold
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_continues_unless_it_has_commits_that_were_lost() {
        let state = "0-17-40,0-5-90";
        assert!(is_in_history(state, "gtid-17", 40) && is_in_history(state, "gtid-17", 39));
        assert!(!is_in_history(state, "gtid-17", 41), "the server 5 has used that number again");
        assert!(!is_in_history(state, "gtid-7", 1) && !is_in_history(state, "17", 1));
    }

    #[test]
    fn a_long_backlog_is_cut_at_the_ends_of_files() {
        let files = [0, 10, 20, 30, 40].map(|start| LogFile { start, bytes: PIECE_BYTES / 2, ..LogFile::default() });
        assert_eq!([5..45, 20..45, 40..45, 5..15].map(|positions| piece_end(&files, positions)), [20, 40, 45, 15]);
    }
}
