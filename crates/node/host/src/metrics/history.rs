//! Records samples and answers queries. Each hour has a journal of JSON lines, until the archive has the hour.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use flynn_types::metrics::{Sample, SeriesKey, SeriesQuery, SeriesSet};
use parking_lot::Mutex;

use super::archive::Archive;
use super::{HOUR, MINUTE, by_time, floor};

/// The list of apps asks for the last hour of all apps, which must not need a file for each of them.
const KEPT_IN_MEMORY: i64 = HOUR + 10 * MINUTE;

pub(crate) struct History {
    journals: PathBuf,
    archive: Archive,
    recent: Mutex<Recent>,
}

#[derive(Default)]
struct Recent {
    minutes: SeriesSet,
    /// The part of `minutes` that no journal has yet.
    unsaved: SeriesSet,
    /// A full hour. Queries take earlier times from the archive, and later ones from memory.
    archived_until: i64,
}

impl History {
    pub(crate) fn open(dir: &Path, now: i64) -> Self {
        let journals = dir.join("journal");
        let mut recent = Recent { archived_until: floor(now, HOUR), ..Recent::default() };
        for (hour, path) in by_time(&journals) {
            recent.archived_until = recent.archived_until.min(hour);
            // Journals are not synced, so a power cut can leave a part of a line.
            for line in fs::read(path).unwrap_or_default().split(|byte| *byte == b'\n') {
                recent.minutes.merge(&serde_json::from_slice(line).unwrap_or_default());
            }
        }
        Self { journals, archive: Archive(dir.to_owned()), recent: Mutex::new(recent) }
    }

    pub(super) fn record(&self, time: i64, key: &SeriesKey, sample: &Sample) {
        let mut recent = self.recent.lock();
        recent.minutes.add(key, [(&time, sample)], MINUTE);
        recent.unsaved.add(key, [(&time, sample)], MINUTE);
        // The clock may have been set back.
        recent.archived_until = recent.archived_until.min(floor(time, HOUR));
    }

    /// Writes the journal, and archives the hours that have ended. Call this once a minute.
    pub(super) fn save(&self, now: i64) -> io::Result<()> {
        let journaled = self.append_to_journals();
        let archived = self.archive_before(floor(now, HOUR));

        // Memory stays bounded even if the disk takes nothing.
        self.recent.lock().minutes.0.retain(|_, points| {
            *points = points.split_off(&(now - KEPT_IN_MEMORY));
            !points.is_empty()
        });
        journaled.and(archived)
    }

    pub(super) fn append_to_journals(&self) -> io::Result<()> {
        let unsaved = std::mem::take(&mut self.recent.lock().unsaved);
        let times = unsaved.0.values().flat_map(|points| points.keys());
        let hours: std::collections::BTreeSet<_> = times.map(|time| floor(*time, HOUR)).collect();

        for hour in hours {
            // The newline comes first, to end a line that was cut off.
            let line = format!("\n{}", serde_json::to_string(&between(&unsaved, hour, hour + HOUR))?);
            fs::create_dir_all(&self.journals)?;
            let mut journal =
                OpenOptions::new().create(true).append(true).open(self.journals.join(hour.to_string()))?;
            journal.write_all(line.as_bytes())?;
        }
        Ok(())
    }

    fn archive_before(&self, hour: i64) -> io::Result<()> {
        let ended = {
            let recent = self.recent.lock();
            if recent.archived_until >= hour {
                return Ok(());
            }
            between(&recent.minutes, recent.archived_until, hour)
        };
        self.archive.store(&ended)?;
        self.recent.lock().archived_until = hour;

        // The next daemon fills its memory from the journal of the last hour.
        by_time(&self.journals).range(..hour - HOUR).try_for_each(|(_, path)| fs::remove_file(path))
    }

    pub(crate) fn query(&self, query: &SeriesQuery) -> SeriesSet {
        let mut found = SeriesSet::default();
        let recent = self.recent.lock();
        let Some(app) = &query.app else {
            select(&recent.minutes, query, &mut found);
            return found;
        };

        let boundary = recent.archived_until;
        select(&recent.minutes, &SeriesQuery { since: query.since.max(boundary), ..query.clone() }, &mut found);
        drop(recent);

        let past = SeriesQuery { until: query.until.min(boundary), ..query.clone() };
        for day in self.archive.days(app, past.since, past.until, past.step) {
            select(&day, &past, &mut found);
        }
        found
    }
}

fn between(series: &SeriesSet, since: i64, until: i64) -> SeriesSet {
    let mut found = SeriesSet::default();
    select(series, &SeriesQuery { since, until, ..SeriesQuery::default() }, &mut found);
    found
}

fn select(series: &SeriesSet, query: &SeriesQuery, found: &mut SeriesSet) {
    for (key, points) in &series.0 {
        if query.app.as_ref().is_none_or(|app| *app == key.app) && query.kind.is_none_or(|kind| kind == key.kind) {
            found.add(key, points.range(query.since..query.until.max(query.since)), query.step.max(MINUTE));
        }
    }
}

#[cfg(test)]
mod tests {
    use flynn_types::metrics::{Kind, column};

    use super::*;

    const DAY: i64 = 24 * HOUR;

    fn record_request(history: &History, time: i64) {
        let key = SeriesKey { app: "shop".into(), kind: Kind::Traffic, name: String::new() };
        history.record(time, &key, &Sample::of([(column::REQUESTS, 1)]));
        history.save(time + MINUTE).unwrap();
    }

    fn requests(history: &History, app: &str, step: i64) -> u64 {
        let found =
            history.query(&SeriesQuery { app: Some(app.into()), until: i64::MAX, step, ..SeriesQuery::default() });
        found.0.values().flat_map(|points| points.values()).map(|sample| sample.get(column::REQUESTS)).sum()
    }

    #[test]
    fn restarts_of_the_daemon_neither_lose_nor_double_a_request() {
        let dir = tempfile::tempdir().unwrap();
        let mut history = History::open(dir.path(), 0);

        for minute in 0..300 {
            let time = 22 * HOUR + minute * MINUTE;
            if minute % 83 == 0 {
                history = History::open(dir.path(), time);
            }
            record_request(&history, time);
            assert_eq!([MINUTE, HOUR].map(|step| requests(&history, "shop", step)), [minute as u64 + 1; 2]);
        }

        assert_eq!(requests(&history, "other", HOUR), 0);
        assert_eq!(by_time(&history.journals).len(), 1);
    }

    #[test]
    fn a_host_keeps_35_past_days_and_the_minutes_of_two() {
        let dir = tempfile::tempdir().unwrap();
        let history = History::open(dir.path(), 0);

        for day in 0..40 {
            record_request(&history, day * DAY + 59 * MINUTE);
        }

        assert_eq!([MINUTE, HOUR].map(|step| requests(&history, "shop", step)), [3, 36]);
    }

    #[test]
    fn a_power_cut_loses_only_the_line_that_it_cuts_off() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("journal")).unwrap();
        let line = r#"[[{"app":"shop","kind":"traffic","name":""},{"0":[5]}]]"#;
        fs::write(dir.path().join("journal/0"), format!("\n{line}\n{}\0\0", &line[..20])).unwrap();

        record_request(&History::open(dir.path(), MINUTE), MINUTE);

        assert_eq!(requests(&History::open(dir.path(), 2 * MINUTE), "shop", MINUTE), 6);
    }
}
