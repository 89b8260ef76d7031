//! The query parameters of `/log`.

use std::collections::BTreeMap;

use flynn_types::error::ApiError;
use flynn_types::host::logged_process_type;
use flynn_types::log_search::{LogRange, line_cursor};

use crate::message::{Message, Stream};
use crate::store::{Gap, MAX_CHANNEL_MESSAGES};

/// Which messages, how many of them, and whether to wait for more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) filter: Filter,
    pub(crate) history: History,
    pub(crate) follow: bool,
}

/// How many of the buffered messages to return.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum History {
    #[default]
    All,
    Last(usize),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    job: Option<String>,
    /// An empty string matches messages without a process type.
    process_type: Option<String>,
    streams: Option<Vec<String>>,
}

impl Filter {
    /// Returns the request by which each host finds its matching lines of a gap.
    pub(crate) fn ranges(&self, gap: &Gap) -> BTreeMap<String, LogRange> {
        let mut ranges = BTreeMap::new();
        for (host, ends) in &gap.ends {
            let [first, last] = ends.map(|(micros, seq)| line_cursor(micros, seq, host));
            let range = LogRange {
                first,
                last,
                job_id: self.job.clone(),
                process_type: self.process_type.clone(),
                stream_types: self.streams.as_ref().map(|names| names.join(",")),
            };
            ranges.insert(host.clone(), range);
        }
        ranges
    }

    pub(crate) fn matches(&self, message: &Message) -> bool {
        if message.is_of_all_processes() {
            return true;
        }
        let (process_type, job) = message.process();
        let is_of_stream = |names: &Vec<String>| names.iter().any(|name| name == message.stream.name());
        if message.stream == Stream::Platform {
            return self.job.is_none()
                && self.process_type.is_none()
                && self.streams.as_ref().is_some_and(is_of_stream);
        }
        self.job.as_ref().is_none_or(|filter| filter == job)
            && self.process_type.as_ref().is_none_or(|filter| filter == process_type)
            && (message.stream == Stream::Gap || self.streams.as_ref().is_none_or(is_of_stream))
    }
}

impl Query {
    pub(crate) fn parse(parameters: &BTreeMap<String, String>) -> Result<Self, ApiError> {
        let parameter = |name: &str| parameters.get(name).filter(|value| !value.is_empty());
        let lines = match parameter("lines").map(|text| text.parse::<usize>()) {
            None => 0,
            Some(Ok(lines)) if lines <= MAX_CHANNEL_MESSAGES => lines,
            Some(_) => {
                return Err(ApiError::validation("lines", "lines must be an integer between 0 and 10000"));
            }
        };
        let follow = parameter("follow").is_some_and(|value| value == "true");
        let history = match (lines, follow) {
            (0, false) => History::All,
            (lines, _) => History::Last(lines),
        };
        let streams = parameter("stream_types").map(|list| list.split(',').map(str::to_owned).collect());
        let process_type = parameters.get("process_type").map(|name| logged_process_type(name));
        Ok(Self { filter: Filter { job: parameter("job_id").cloned(), process_type, streams }, history, follow })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Query, ApiError> {
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        Query::parse(&pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn lines_and_follow_select_the_history() {
        for (text, history, follow) in [
            ("", History::All, false),
            ("lines=0", History::All, false),
            ("lines=", History::All, false),
            ("lines=10000", History::Last(10_000), false),
            ("follow=true", History::Last(0), true),
            ("follow=true&lines=0", History::Last(0), true),
            ("follow=true&lines=7", History::Last(7), true),
            ("follow=false&lines=7", History::Last(7), false),
        ] {
            let query = parse(text).unwrap();
            assert_eq!((query.history, query.follow), (history, follow), "{text}");
        }
        for wrong in ["lines=10001", "lines=-1", "lines=many"] {
            let error = parse(wrong).unwrap_err();
            assert_eq!((error.status(), &*error.message), (400, "lines lines must be an integer between 0 and 10000"));
            assert_eq!(error.detail.unwrap()["field"], "lines");
        }
    }

    #[test]
    fn filters_are_those_of_the_query() {
        let message = |process: &str, id: &str| {
            let raw = format!("<190>1 2026-05-01T10:00:00Z h a {process} {id} [flynn seq=\"1\"] x");
            Message::parse(raw.as_bytes()).unwrap()
        };
        let messages =
            [message("web.h-1", "ID1"), message("h-2", "ID2"), message("web.h-3", "ID3"), message("h-4", "-")];
        for (text, expected) in [
            ("", vec![0, 1, 2, 3]),
            ("process_type=", vec![1, 3]),
            ("process_type=web", vec![0, 2]),
            ("job_id=h-2", vec![1]),
            ("stream_types=stdout,stderr", vec![0, 1]),
            ("stream_types=init", vec![2]),
            ("stream_types=unknown", vec![3]),
            ("stream_types=stdout&process_type=", vec![]),
        ] {
            let filter = parse(text).unwrap().filter;
            let found: Vec<_> = (0..4).filter(|at| filter.matches(&messages[*at])).collect();
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn filtering_by_a_type_with_a_dot_finds_its_lines() {
        let message = Message::parse(b"<190>1 2026-05-01T10:00:00Z h a api_v2.h-1 ID1 [flynn seq=\"1\"] x").unwrap();
        assert!(parse("process_type=api.v2").unwrap().filter.matches(&message));
    }
}
