//! Purges the files of the binary log that neither a standby nor the archive needs. The server itself purges nothing, because it
//! does not know how far the archive has come.

use std::time::Duration;

use flynn_types::error::with_causes;
use tracing::warn;

use crate::binary_log::{LogFile, file_after};
use crate::database::MariaDb;
use crate::error::Result;

/// A busy server fills a file in about this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A standby that needs an older log takes a full copy.
const STANDBY_LOG_AGE: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy)]
struct Retention {
    standby_bytes: u64,
    /// The end of the archive.
    archived: Option<u64>,
    archive_bytes: u64,
}

/// Returns the index of the oldest file that stays. The newest file always does.
fn first_kept(files: &[LogFile], retention: Retention) -> usize {
    let mut first = files.len().saturating_sub(1);
    let mut bytes = files.last().map_or(0, |file| file.bytes);
    while let Some(older) = files[..first].last()
        && bytes + older.bytes <= retention.standby_bytes
        && older.age < STANDBY_LOG_AGE
    {
        bytes += older.bytes;
        first -= 1;
    }

    // The archive needs all of its files or none: it starts again after a missing one.
    let Some(needed) = retention.archived.and_then(|position| file_after(files, position)) else { return first };
    let needed_bytes: u64 = files[needed..].iter().map(|file| file.bytes).sum();
    if needed_bytes <= retention.archive_bytes { first.min(needed) } else { first }
}

impl MariaDb {
    /// Runs in every role.
    pub(crate) async fn purge_logs(&self) -> ! {
        loop {
            self.log_hold.wait_until_changed(CHECK_INTERVAL).await;
            if self.process.is_ready()
                && let Err(err) = self.purge_once().await
            {
                warn!(err = with_causes(&err), "cannot purge the binary log: retrying");
            }
        }
    }

    async fn purge_once(&self) -> Result<()> {
        let files = self.log_files().await?;
        let retention = Retention {
            standby_bytes: self.settings.standby_log_bytes,
            archived: self.log_hold.position(),
            archive_bytes: self.log_hold.limit_bytes(self.settings.disk_reserve_bytes)?,
        };
        let first = first_kept(&files, retention);
        if first == 0 {
            return Ok(());
        }

        // The server keeps a file that its downstream is reading, or that a crash recovery would need.
        let name = files[first].path.file_name().unwrap_or_default().display().to_string();
        self.sql().await?.execute(&format!("PURGE BINARY LOGS TO '{name}'")).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_stay_for_the_standbys_and_within_its_limit_for_the_archive() {
        let files = [10, 20, 30, 40, 50].map(|start| LogFile { start, bytes: 100, ..LogFile::default() });
        for (name, standby_bytes, archived, archive_bytes, first) in [
            ("no destination", 200, None, 900, 3),
            ("the newest file alone is too large", 50, None, 900, 4),
            ("the archive has caught up", 200, Some(55), 900, 3),
            ("the archive is behind", 200, Some(29), 400, 1),
            ("the archive ends with a file", 200, Some(30), 400, 2),
            ("the archive is too far behind", 200, Some(29), 399, 3),
            ("the archive's next file is gone", 200, Some(9), 900, 3),
            ("a small disk", 500, Some(10), 0, 0),
        ] {
            assert_eq!(first_kept(&files, Retention { standby_bytes, archived, archive_bytes }), first, "{name}");
        }
    }

    #[test]
    fn an_old_file_stays_only_for_the_archive() {
        let files = [10, 20].map(|start| LogFile { start, age: STANDBY_LOG_AGE, ..LogFile::default() });
        let retention = Retention { standby_bytes: 900, archived: None, archive_bytes: 900 };
        assert_eq!(first_kept(&files, retention), 1);
        assert_eq!(first_kept(&files, Retention { archived: Some(15), ..retention }), 0);
        assert_eq!(first_kept(&[], retention), 0);
    }
}
