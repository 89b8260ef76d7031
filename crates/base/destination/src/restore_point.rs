//! Finds the copies with which a lost cluster goes back to a time, or to its last state.
//!
//! An id only says when a backup was requested. Its items may be read hours later, so the time of a copy comes from its archive.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use crate::copies::{self, Candidate, ItemData};
use crate::streams::{self, Chunks};
use crate::{Bucket, log_index, names};

/// The place of the octal digits of the time in a header of a tar file.
const TAR_TIME: std::ops::Range<usize> = 136..147;

/// The archive of a backup, or an interim copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlatformCopy {
    pub id: String,
    pub time: DateTime<Utc>,
}

/// Collects the time of each item's copy while a backup is being joined. An item without a copy has `None`.
#[derive(Clone, Default)]
pub struct CopyTimes(Arc<Mutex<BTreeMap<String, Option<DateTime<Utc>>>>>);

impl CopyTimes {
    pub fn take(&self) -> BTreeMap<String, Option<DateTime<Utc>>> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn may_be_before(id: &str, time: Option<DateTime<Utc>>) -> bool {
    time.is_none_or(|time| *id < *time.format(names::TIME_FORMAT).to_string())
}

/// Returns the newest of the good backups, unless two clusters have worked side by side. The error has a backup of each.
///
/// A rehearsal that has made one backup looks like a successor, except that the real cluster has archived logs since.
/// `signs_of_life` are ids with the times at which writers did so.
fn newest_backup(mut good: Vec<String>, signs_of_life: &[String]) -> Result<Option<String>, [String; 2]> {
    good.sort();
    let Some(newest) = names::newest(good.clone())? else { return Ok(None) };

    let is_other = |id: &String| names::writer_of(id) != names::writer_of(&newest);
    let Some(position) = good.iter().rposition(is_other) else { return Ok(Some(newest)) };
    let (other, first_own) = (&good[position], &good[position + 1]);

    let has_lived_on = signs_of_life.iter().any(|id| names::writer_of(id) == names::writer_of(other) && id > first_own);
    if has_lived_on { Err([newest, other.clone()]) } else { Ok(Some(newest)) }
}

impl Bucket {
    /// Returns the writer of the last good backup before a time. If all backups are later, returns that of the first one.
    pub async fn writer_at(&self, time: Option<DateTime<Utc>>) -> io::Result<String> {
        let mut good = self.good_backups().await?;
        let first = good
            .first()
            .cloned()
            .ok_or_else(|| io::Error::other("it has no good backup. Does the URL end with the cluster's folder?"))?;
        good.retain(|id| may_be_before(id, time));

        let signs_of_life = self.signs_of_life(&good).await?;
        match newest_backup(good, &signs_of_life) {
            Ok(id) => Ok(names::writer_of(&id.unwrap_or(first)).to_owned()),
            Err([one, other]) => Err(io::Error::other(format!(
                "two clusters have written there side by side: choose {one} or {other} with --backup-id, \
                 and add --at with a time or with latest"
            ))),
        }
    }

    /// Returns an id for each time at which the writer of one of these backups has begun an index, or has ended its log.
    async fn signs_of_life(&self, backups: &[String]) -> io::Result<Vec<String>> {
        let writers: BTreeSet<_> = backups.iter().map(|id| names::writer_of(id)).collect();
        if writers.len() < 2 {
            return Ok(Vec::new());
        }

        let mut signs = self.log_index_generations().await?;
        for writer in writers {
            let summary = match self.log_summary(writer).await {
                Ok(summary) => summary,
                // The index of a cluster from long ago must not stand in the way. It may have a former key.
                Err(err) if streams::is_damage(&err) || err.kind() == io::ErrorKind::PermissionDenied => continue,
                Err(err) => return Err(err),
            };
            let end = summary.ranges.values().flatten().filter_map(|range| range.to.0).max();
            signs.extend(end.map(|end| log_index::generation_id(end, writer)));
        }
        Ok(signs)
    }

    /// Returns a writer's last good copy of the platform before a time.
    pub async fn platform_before(&self, writer: &str, time: Option<DateTime<Utc>>) -> io::Result<Option<PlatformCopy>> {
        let mut ids = self.good_backups().await?;
        ids.extend(names::good_backups(&self.list(names::INTERIM_FOLDER).await?));
        ids.retain(|id| names::writer_of(id) == writer && may_be_before(id, time));
        ids.sort();

        while let Some(id) = ids.pop() {
            let written_at = self.written_at(&names::archive(&id)).await?;
            if time.is_none_or(|time| written_at < time) {
                return Ok(Some(PlatformCopy { id, time: written_at }));
            }
        }
        Ok(None)
    }

    /// Returns a copy of the platform, with each item's newest usable copy before a time. An item that has only later copies
    /// gets the first of them.
    pub async fn whole_backup_before(&self, id: &str, time: Option<DateTime<Utc>>) -> io::Result<(Chunks, CopyTimes)> {
        let archive = self.read(&names::archive(id)).await?;
        let times = CopyTimes::default();

        let (bucket, platform, collected) = (self.clone(), id.to_owned(), times.clone());
        let open = move |item| bucket.clone().open_copy_before(platform.clone(), item, time, collected.clone());
        Ok((copies::assemble(None, archive, None, open), times))
    }

    async fn open_copy_before(
        self,
        platform: String,
        item: String,
        time: Option<DateTime<Utc>>,
        times: CopyTimes,
    ) -> io::Result<Option<(Candidate, ItemData)>> {
        let chosen = self.choose_copy(&platform, &item, time).await?;
        let written_at = chosen.as_ref().map(|(_, written_at)| *written_at);
        times.0.lock().unwrap_or_else(PoisonError::into_inner).insert(item.clone(), written_at);

        match chosen {
            Some((id, _)) => self.open_copy(id, item).await,
            None => Ok(None),
        }
    }

    /// Returns the id and the time of the copy.
    async fn choose_copy(
        &self,
        platform: &str,
        item: &str,
        time: Option<DateTime<Utc>>,
    ) -> io::Result<Option<(String, DateTime<Utc>)>> {
        let listing = self.list(&format!("{}/{item}", names::ITEMS_FOLDER)).await?;
        let all = names::candidates(&listing, platform, item);

        let mut earlier = all.clone();
        earlier.retain(|it| may_be_before(&it.backup, time));
        while let Some(chosen) = copies::choose(earlier.clone(), None) {
            let written_at = self.written_at(&names::copy(&chosen.backup, item)).await?;
            if time.is_none_or(|time| written_at < time) {
                return Ok(Some((chosen.backup, written_at)));
            }
            earlier.retain(|it| *it != chosen);
        }

        let Some(first) = all.into_iter().min_by_key(|it| (!it.is_usable, it.backup.clone())) else { return Ok(None) };
        let written_at = self.written_at(&names::copy(&first.backup, item)).await?;
        Ok(Some((first.backup, written_at)))
    }

    /// Returns the second in which an archive was begun. The store's own time of an object changes when a bucket is copied.
    async fn written_at(&self, name: &str) -> io::Result<DateTime<Utc>> {
        let reading = streams::consume(self.read(name).await?, |archive| {
            let mut header = [0; TAR_TIME.end];
            archive.read_exact(&mut header)?;

            let seconds = i64::from_str_radix(&String::from_utf8_lossy(&header[TAR_TIME]), 8).ok();
            seconds
                .and_then(|seconds| DateTime::from_timestamp(seconds, 0))
                .ok_or_else(|| io::Error::other("it is no archive"))
        });
        reading.await.map_err(|err| io::Error::new(err.kind(), format!("cannot read {name}: {err}")))
    }
}

#[cfg(test)]
mod tests {
    fn newest(good: &str, generations: &str) -> Result<Option<String>, [String; 2]> {
        let [good, generations]: [Vec<_>; 2] =
            [good, generations].map(|ids| ids.split_whitespace().map(str::to_owned).collect());
        super::newest_backup(good, &generations)
    }

    #[test]
    fn a_rehearsal_is_not_taken_for_the_successor_of_a_cluster_that_has_archived_logs_since() {
        assert_eq!(newest("1-lost 4-next", "2-lost 3-next 5-next"), Ok(Some("4-next".into())));
        assert_eq!(newest("1-real", "2-copy 3-real 4-copy"), Ok(Some("1-real".into())));
        assert_eq!(newest("1-real 2-copy", "3-real"), Err(["2-copy".into(), "1-real".into()]));
    }
}
