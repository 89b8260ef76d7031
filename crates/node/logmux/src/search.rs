//! Searches all files of an app's log, newest line first, without an index of words.

use std::io;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use chrono::DateTime;
use flynn_types::host::logged_process_type;
use flynn_types::init::spool;
use flynn_types::log_search::{LogLine, LogPage, LogQuery, line_cursor};
use flynn_types::time::GoTime;
use regex::bytes::{Regex, RegexBuilder};

use crate::applog::LogLocation;
use crate::archive::{Blocks, rotated_names};
use crate::message::{Message, first_message, frames};

/// After this time or this much text, a page ends with a cursor.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_PAGE_BYTES: usize = 2 << 20;
const MAX_PATTERN_BYTES: usize = 1 << 20;

/// Why a search has no result.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error("the search pattern is invalid")]
    Pattern(#[from] regex::Error),
    #[error("the cursor is not one that a search has returned")]
    Cursor,
    #[error("cannot read the log")]
    Read(#[from] io::Error),
}

/// A place in the order of the lines of all hosts.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cursor {
    micros: i64,
    seq: u32,
    host: String,
}

impl Cursor {
    pub(crate) fn of(message: &Message<'_>) -> Self {
        Self { micros: message.micros, seq: message.seq, host: message.host.to_owned() }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '-');
        Some(Self {
            micros: parts.next()?.parse().ok()?,
            seq: parts.next()?.parse().ok()?,
            host: parts.next()?.to_owned(),
        })
    }

    pub(crate) fn text(&self) -> String {
        line_cursor(self.micros, self.seq.into(), &self.host)
    }

    pub(crate) fn is_after(&self, message: &Message<'_>) -> bool {
        (self.micros, self.seq, self.host.as_str()) > (message.micros, message.seq, message.host)
    }
}

struct Search {
    query: LogQuery,
    pattern: Regex,
    since_micros: i64,
    /// All later lines have been searched. This also drops the lines of a file that a rotation shows twice.
    position: Cursor,
    deadline: Instant,
    lines: Vec<LogLine>,
    text_bytes: usize,
}

/// Why a search stops before the oldest line.
#[derive(PartialEq, Eq)]
enum End {
    OfPage,
    OfRange,
}

pub(crate) fn search(location: &LogLocation, query: LogQuery) -> Result<LogPage, SearchError> {
    let mut search = Search::new(query)?;
    let is_cut = search.scan_files(location)? == ControlFlow::Break(End::OfPage);
    let next_cursor = if is_cut { search.position.text() } else { String::new() };
    Ok(LogPage { lines: search.lines, next_cursor, ..LogPage::default() })
}

impl Search {
    fn new(mut query: LogQuery) -> Result<Self, SearchError> {
        let source = if query.regex { query.grep.clone() } else { regex::escape(&query.grep) };
        let ignores_case = !query.grep.chars().any(char::is_uppercase);
        let pattern =
            RegexBuilder::new(&source).case_insensitive(ignores_case).size_limit(MAX_PATTERN_BYTES).build()?;
        query.process_type = query.process_type.map(|kind| logged_process_type(&kind));

        let position = match query.cursor.as_str() {
            "" => Cursor { micros: micros_of(query.until).unwrap_or(i64::MAX), ..Cursor::default() },
            text => Cursor::parse(text).ok_or(SearchError::Cursor)?,
        };
        let (since_micros, deadline) = (micros_of(query.since).unwrap_or(0), Instant::now() + PAGE_TIMEOUT);
        Ok(Self { query, pattern, since_micros, position, deadline, lines: Vec::new(), text_bytes: 0 })
    }

    /// Looks at the places in the order in which a file moves through them, so that it misses none that moves meanwhile.
    fn scan_files(&mut self, location: &LogLocation) -> io::Result<ControlFlow<End>> {
        let mut flow = self.scan_file(Blocks::plain(&location.log()))?;

        let mut names = rotated_names(location)?;
        while flow.is_continue()
            && let Some(name) = names.pop_last()
        {
            flow = self.scan_file(Blocks::rotated(location, &name, self.position.micros))?;
        }
        Ok(flow)
    }

    fn scan_file(&mut self, blocks: io::Result<Blocks>) -> io::Result<ControlFlow<End>> {
        let mut flow = ControlFlow::Continue(());
        let mut blocks = match blocks {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(flow),
            blocks => blocks?,
        };
        while flow.is_continue()
            && let Some(block) = blocks.previous()?
        {
            flow = self.scan_block(&block);
        }
        Ok(flow)
    }

    fn scan_block(&mut self, block: &[u8]) -> ControlFlow<End> {
        let Some(first) = first_message(block).filter(|first| self.position.is_after(first)) else {
            return ControlFlow::Continue(());
        };

        // Most blocks lack a plain text altogether. A regular expression may be anchored, so it has to see each line.
        let mut candidates = Vec::new();
        if self.query.regex || self.pattern.is_match(block) {
            frames(block, |frame| candidates.push(frame));
        }
        for message in candidates.into_iter().rev().filter_map(Message::parse) {
            if self.is_wanted(&message) {
                self.add(&message)?;
            }
        }

        self.position = Cursor::of(&first);
        if first.micros < self.since_micros {
            ControlFlow::Break(End::OfRange)
        } else if Instant::now() > self.deadline {
            ControlFlow::Break(End::OfPage)
        } else {
            ControlFlow::Continue(())
        }
    }

    fn is_wanted(&self, message: &Message<'_>) -> bool {
        self.position.is_after(message)
            && message.micros >= self.since_micros
            && matches!(message.stream(), spool::STDOUT | spool::STDERR)
            && (self.query.job_id.is_empty() || message.is_of_job(&self.query.job_id))
            && self.query.process_type.as_ref().is_none_or(|kind| kind == message.job().1)
            && self.pattern.is_match(message.text)
    }

    /// A page ends only when there is a further line, so that the last page has no cursor.
    fn add(&mut self, message: &Message<'_>) -> ControlFlow<End> {
        if self.lines.len() >= self.query.page_size() || self.text_bytes >= MAX_PAGE_BYTES {
            return ControlFlow::Break(End::OfPage);
        }

        self.position = Cursor::of(message);
        self.text_bytes += message.text.len();
        self.lines.push(log_line(message));
        ControlFlow::Continue(())
    }
}

pub(crate) fn log_line(message: &Message<'_>) -> LogLine {
    let (job_id, process_type) = message.job();
    LogLine {
        timestamp: GoTime(DateTime::from_timestamp_micros(message.micros)),
        host_id: message.host.to_owned(),
        job_id: job_id.to_owned(),
        process_type: process_type.to_owned(),
        stream: message.stream_name().to_owned(),
        msg: String::from_utf8_lossy(message.text).into_owned(),
        cursor: Cursor::of(message).text(),
    }
}

fn micros_of(time: Option<GoTime>) -> Option<i64> {
    Some(time?.0?.timestamp_micros())
}
