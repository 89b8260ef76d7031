//! A replicated database whose state is the list of its commits. A position is a number of commits.

use std::io::{Error, Result};

use chrono::{DateTime, Utc};
use flynn_types::backup::LogMark;

/// The commits in one file of PostgreSQL's log.
const FILE_LENGTH: usize = 4;
/// A server keeps this much log for its standbys anyway.
const MIN_KEPT_LENGTH: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Commit {
    /// The primary that has made it. Two commits at the same position differ in this.
    pub(super) origin: usize,
    pub(super) time: DateTime<Utc>,
}

pub(super) enum Object {
    Base(Vec<Commit>),
    Piece { origin: usize, start: usize, commits: Vec<Commit> },
}

#[derive(Default)]
pub(super) struct Server {
    pub(super) is_postgres: bool,
    /// The log of each primary, by its origin. The last one grows.
    pub(super) logs: Vec<Vec<Commit>>,
    /// The sync has the log up to here.
    replicated: usize,
    oldest: usize,
    /// Until the first request, the server is new and keeps everything.
    pub(super) hold: usize,
}

impl Server {
    pub(super) fn new(is_postgres: bool) -> Self {
        Self { is_postgres, logs: vec![Vec::new()], ..Self::default() }
    }

    pub(super) fn origin(&self) -> usize {
        self.logs.len() - 1
    }

    pub(super) fn origin_name(&self) -> String {
        format!("primary-{}", self.origin())
    }

    pub(super) fn log(&self) -> &[Commit] {
        &self.logs[self.origin()]
    }

    pub(super) fn end(&self) -> usize {
        self.log().len()
    }

    pub(super) fn commit(&mut self, time: DateTime<Utc>) {
        let origin = self.origin();
        self.logs[origin].push(Commit { origin, time });
    }

    pub(super) fn replicate(&mut self) {
        self.replicated = self.end();
    }

    pub(super) fn drop_old_log(&mut self, has_room: bool) {
        let mut first = self.end().saturating_sub(MIN_KEPT_LENGTH);
        if has_room {
            first = first.min(self.hold);
        }
        self.oldest = self.oldest.max(first - first % FILE_LENGTH);
    }

    /// The sync takes over, without the last `lost_commits` that it had acknowledged.
    pub(super) fn fail_over(&mut self, lost_commits: usize) {
        self.replicated = self.replicated.saturating_sub(lost_commits).max(self.oldest);
        self.logs.push(self.log()[..self.replicated].to_vec());
    }

    pub(super) fn mark(&mut self, time: DateTime<Utc>, waits_for_sync: bool) -> LogMark {
        self.commit(time);
        if waits_for_sync {
            self.replicate();
        }

        let position = self.end();
        let file_start = if self.is_postgres { position - position % FILE_LENGTH } else { position - 1 };
        let [position, file_start, oldest] = [position, file_start, self.oldest].map(|it| it as u64);
        LogMark { origin: self.origin_name(), time, position, file_start, oldest }
    }

    pub(super) fn continues(&self, origin: &str, position: usize) -> bool {
        let origin: usize = origin.trim_start_matches("primary-").parse().unwrap();
        self.log().get(..position) == Some(&self.logs[origin][..position])
    }

    pub(super) fn read(&self, start: usize, end: usize) -> Result<Object> {
        let mut commits = self.log()[start..end].to_vec();
        if start < self.oldest {
            if !self.is_postgres {
                return Err(Error::other("its beginning is purged"));
            }
            commits.iter_mut().for_each(|commit| commit.origin = usize::MAX);
        }
        Ok(Object::Piece { origin: self.origin(), start, commits })
    }
}
