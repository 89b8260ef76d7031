//! Adds pieces and base copies to the archive of a server.
//!
//! A series survives failovers and restarts, and all peers keep the log after its last piece, within a limit. A new series starts
//! only if the primary lacks a part that was not archived yet or a part that was, or if the bucket has lost a part.

use std::collections::BTreeMap;
use std::io::{Error, Result};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_types::backup::LogMark;
use tracing::warn;

use super::effects::{Archive, Servers};
use super::gaps;
use super::record::{Addition, Archived, series_id};

/// A base copy comes earlier once the log has outgrown the last one, so that a replay reads at most twice the server's size.
const BASE_INTERVAL: TimeDelta = TimeDelta::days(7);
/// The log of a small and busy server outgrows a base copy within minutes, and each copy starts with a checkpoint.
const MIN_BASE_INTERVAL: TimeDelta = TimeDelta::hours(1);

pub struct Archiver<'a, C> {
    cluster: &'a C,
    /// By instance, the mark that a backlog has not reached yet. A busy server's newest mark might never be reached.
    unreached_marks: Mutex<BTreeMap<String, LogMark>>,
}

impl<'a, C: Archive + Servers> Archiver<'a, C> {
    pub fn new(cluster: &'a C) -> Self {
        Self { cluster, unreached_marks: Mutex::default() }
    }

    /// Lets the peers drop the log that has its record, and no more.
    pub async fn hold_log(&self, instance: &str) {
        let Ok(newest) = self.cluster.newest(instance, false).await else { return };
        self.cluster.hold_log(instance, newest.map(|piece| piece.position)).await;
    }

    /// Archives the log up to a new mark. Leaves the rest of a backlog to the next round, for which the other instances wait.
    pub async fn save_pieces(&self, instance: &str, deadline: DateTime<Utc>) -> Result<()> {
        // In this order, the mark is later than any piece that another controller has added.
        let primary = self.cluster.primary(instance).await?;
        let last = self.cluster.newest(instance, false).await?;
        let mark = self.cluster.mark(&primary).await?;
        let unreached = self.unreached_marks.lock().unwrap_or_else(PoisonError::into_inner).remove(instance);

        let Some(last) = last else { return self.start_series(&primary, instance, &mark, None, None).await };
        let base = self.cluster.newest(instance, true).await?;
        if let Some(gap) = self.find_gap(&primary, &last, base.as_ref(), &mark).await? {
            warn!(instance, from = %gap.0, reason = gap.1, "the archived log has a gap");
            return self.start_series(&primary, instance, &mark, Some(&last), Some(gap)).await;
        }

        // A base copy that is newer than a former primary's last piece may have commits that a recovery has lost.
        if let Some(base) = base.filter(|base| last.origin != mark.origin && base.is_ahead_of(&last)) {
            self.cluster.forget(base.id).await?;
        }

        if last.position == mark.position {
            let (previous, archived) = (Some(last.id), Archived { at: mark.time.max(last.at), ..last });
            return self.cluster.add(&Addition { archived, size_bytes: 0, gap: None, previous }).await.map(drop);
        }

        let mark = unreached.filter(|it| it.origin == mark.origin && it.position > last.position).unwrap_or(mark);
        self.continue_series(&primary, last, mark, deadline).await
    }

    /// Returns the start of the gap and the reason, if the series cannot go on.
    async fn find_gap(
        &self,
        primary: &C::Primary,
        last: &Archived,
        base: Option<&Archived>,
        mark: &LogMark,
    ) -> Result<Option<(DateTime<Utc>, &'static str)>> {
        // Another base copy in this series might need the lost piece too.
        if base.is_some_and(|base| base.series == last.series && base.usable_until.is_some()) {
            return Ok(Some((last.at, gaps::LOST_OBJECT)));
        }

        let is_in_log = (mark.oldest..=mark.position).contains(&last.position);
        let continues = is_in_log && (last.origin == mark.origin || self.cluster.continues(primary, last).await?);
        Ok((!continues).then(|| (last.at, gaps::reason(last, mark))))
    }

    async fn continue_series(
        &self,
        primary: &C::Primary,
        mut last: Archived,
        mark: LogMark,
        deadline: DateTime<Utc>,
    ) -> Result<()> {
        loop {
            let end = self.cluster.piece_end(primary, last.position, mark.position).await?;
            // Only a mark has a time before which all commits are in the log. The records are ordered by their times, although
            // the clock of a new primary may be behind.
            let at = if end == mark.position { mark.time.max(last.at) } else { last.at };
            let piece = Archived { series: last.series, position: end, at, ..self.piece_at(&last.instance, &mark) };
            let addition = Addition { archived: piece.clone(), size_bytes: 0, gap: None, previous: Some(last.id) };
            self.save_piece(primary, last.position, addition).await?;

            if end == mark.position {
                return Ok(());
            }
            if self.cluster.now() > deadline {
                self.unreached_marks.lock().unwrap_or_else(PoisonError::into_inner).insert(piece.instance, mark);
                return Ok(());
            }
            last = piece;
        }
    }

    /// Returns a piece that ends at the mark, without a series.
    fn piece_at(&self, instance: &str, mark: &LogMark) -> Archived {
        Archived {
            id: self.cluster.random_id(),
            instance: instance.to_owned(),
            origin: mark.origin.clone(),
            position: mark.position,
            file_start: mark.file_start,
            at: mark.time,
            ..Archived::default()
        }
    }

    async fn start_series(
        &self,
        primary: &C::Primary,
        instance: &str,
        mark: &LogMark,
        last: Option<&Archived>,
        gap: Option<(DateTime<Utc>, &'static str)>,
    ) -> Result<()> {
        let series = series_id(&self.cluster.writer().await?, self.cluster.random_id());
        let archived = Archived { series, ..self.piece_at(instance, mark) };
        let addition = Addition { archived, size_bytes: 0, gap, previous: last.map(|last| last.id) };
        self.save_piece(primary, mark.file_start, addition).await
    }

    /// An object that gets no record is left to [`super::Upkeep`].
    async fn save_piece(&self, primary: &C::Primary, start: u64, mut addition: Addition) -> Result<()> {
        addition.size_bytes = self.cluster.upload_piece(primary, start, &addition.archived).await?;

        // PostgreSQL overwrites the files that it has dropped, even those that are being read. The next primary has the piece too.
        if self.cluster.overwrites_dropped_log(&addition.archived.instance)
            && self.cluster.mark(primary).await?.oldest > start
        {
            return Err(Error::other("the server writes its log faster than the destination takes it"));
        }

        let is_added = self.cluster.add(&addition).await?;
        if is_added { Ok(()) } else { Err(Error::other("the archive has changed during the upload")) }
    }

    pub async fn save_base_if_due(&self, instance: &str) -> Result<()> {
        let Some(piece) = self.cluster.newest(instance, false).await? else { return Ok(()) };
        let last = self.cluster.newest(instance, true).await?;
        if let Some(last) = last.filter(|last| last.series == piece.series)
            && !self.is_outdated(&last, piece.at - last.at).await?
        {
            return Ok(());
        }

        let previous = Some(piece.id);
        let base = Archived { id: self.cluster.random_id(), is_base: true, position: piece.file_start, ..piece };
        let object_name = base.object_name();
        let primary = self.cluster.primary(instance).await?;
        let size_bytes = self.cluster.upload_base(&primary, &base).await?;

        // MariaDB's log has whole seconds.
        self.cluster.sleep(Duration::from_secs(1)).await;
        if let Ok(end) = self.cluster.mark(&primary).await
            && end.origin == base.origin
        {
            let addition = Addition { archived: Archived { at: end.time, ..base }, size_bytes, gap: None, previous };
            if self.cluster.add(&addition).await? {
                return Ok(());
            }
        }
        self.cluster.delete_object(&object_name).await // the next round makes another one
    }

    async fn is_outdated(&self, base: &Archived, age: TimeDelta) -> Result<bool> {
        if age < MIN_BASE_INTERVAL {
            return Ok(false);
        }
        Ok(age >= BASE_INTERVAL || self.cluster.is_outgrown(base).await?)
    }
}
