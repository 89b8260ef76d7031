//! One log message: RFC 5424 as log muxes write it.

use std::collections::BTreeMap;
use std::ops::Range;

use chrono::{DateTime, Utc};
use flynn_types::host::MISSING_OUTPUT;
use flynn_types::log_search::LogRange;
use flynn_types::time::GoTime;
use serde::Serialize;

use crate::frames::MAX_MESSAGE_LEN;
use crate::store::Gap;

/// Where a process's line came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
    Init,
    /// A host's notice of missing output. Readers of all streams get it.
    Gap,
    /// The platform's own line about an app. Only readers that ask for this stream get it.
    Platform,
    Unknown,
}

/// Process of a message that is about all processes of an app.
const ALL_PROCESSES: &str = "-";

impl Stream {
    /// Returns the name that the API uses.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            // Existing clients hide the init log by default.
            Self::Stderr | Self::Gap => "stderr",
            Self::Init => "init",
            Self::Platform => "flynn",
            Self::Unknown => "unknown",
        }
    }

    fn of(message_id: &str) -> Self {
        match message_id {
            "ID1" => Self::Stdout,
            "ID2" => Self::Stderr,
            "ID3" => Self::Init,
            "FLYNN" => Self::Platform,
            _ => Self::Unknown,
        }
    }
}

/// A raw message and the offsets of its fields.
#[derive(Debug)]
pub(crate) struct Message {
    raw: Box<[u8]>,
    /// Unix time in microseconds.
    pub(crate) micros: i64,
    /// The host's sequence number.
    pub(crate) seq: u64,
    pub(crate) stream: Stream,
    host: Range<u16>,
    app: Range<u16>,
    process: Range<u16>,
    text: u16,
}

/// Why a message is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParseError {
    #[error("missing structured data")]
    NoStructuredData,
    #[error("invalid RFC 5424 message: {0}")]
    Malformed(&'static str),
}

impl Message {
    pub(crate) fn parse(raw: &[u8]) -> Result<Self, ParseError> {
        if raw.len() > MAX_MESSAGE_LEN {
            return Err(ParseError::Malformed("too long"));
        }
        let mut header = Header { raw, at: 0 };
        let priority = header.field()?;
        let priority_value = priority.strip_prefix('<').and_then(|rest| rest.strip_suffix(">1"));
        if priority_value.is_none_or(|number| number.parse::<u8>().is_err()) {
            return Err(ParseError::Malformed("its priority or version is missing"));
        }
        let time = DateTime::parse_from_rfc3339(header.field()?);
        let micros = time.map_err(|_| ParseError::Malformed("its timestamp is invalid"))?.timestamp_micros();
        let (host, app, process) = (header.range()?, header.range()?, header.range()?);
        let stream = Stream::of(header.field()?);
        let (seq, end) = structured_data(&raw[header.at..])?;
        let seq = seq.ok_or(ParseError::NoStructuredData)?;
        let mut text = header.at + end;
        match raw.get(text) {
            None => {}
            Some(b' ') => text += 1,
            Some(_) => return Err(ParseError::Malformed("no space follows its structured data")),
        }
        let is_missing = stream == Stream::Init && raw[text..].starts_with(MISSING_OUTPUT.as_bytes());
        let stream = if is_missing { Stream::Gap } else { stream };
        Ok(Self { raw: raw.into(), micros, seq, stream, host, app, process, text: offset(text) })
    }

    /// Formats the line like all other log messages, so that snapshots include it.
    pub(crate) fn of_platform(line: &flynn_app_log::Line) -> Result<Self, ParseError> {
        let (time, text) = (line.time.to_rfc3339(), line.text.replace(char::is_control, " "));
        Self::parse(format!("<134>1 {time} - {} - FLYNN [flynn seq=\"0\"] {text}", line.app).as_bytes())
    }

    pub(crate) fn raw(&self) -> &[u8] {
        &self.raw
    }

    pub(crate) fn host(&self) -> &str {
        self.field(&self.host)
    }

    /// Returns the channel that the message belongs to.
    pub(crate) fn app(&self) -> &str {
        self.field(&self.app)
    }

    /// Returns the process type, which may be empty, and the job id.
    pub(crate) fn process(&self) -> (&str, &str) {
        let process = self.field(&self.process);
        process.split_once('.').unwrap_or(("", process))
    }

    /// Whether it is about the whole app.
    pub(crate) fn is_of_all_processes(&self) -> bool {
        self.stream == Stream::Gap && self.field(&self.process) == ALL_PROCESSES
    }

    pub(crate) fn time(&self) -> GoTime {
        GoTime(DateTime::<Utc>::from_timestamp_micros(self.micros))
    }

    /// Appends the message as the API shows it, with a line feed.
    pub(crate) fn write_json(&self, out: &mut Vec<u8>) {
        let (process_type, job_id) = self.process();
        let text = String::from_utf8_lossy(self.raw.get(usize::from(self.text)..).unwrap_or_default());
        let is_platform = self.stream == Stream::Platform;
        let json = JsonMessage {
            host_id: if is_platform { "" } else { self.host() },
            job_id: if is_platform || self.is_of_all_processes() { "" } else { job_id },
            msg: &text,
            process_type,
            source: if is_platform { "flynn" } else { "app" },
            stream: self.stream.name(),
            timestamp: self.time(),
            missing: None,
            ranges: None,
        };
        // Writing plain strings into memory cannot fail.
        let _ = serde_json::to_writer(&mut *out, &json);
        out.push(b'\n');
    }

    fn field(&self, range: &Range<u16>) -> &str {
        let bytes = self.raw.get(usize::from(range.start)..usize::from(range.end)).unwrap_or_default();
        std::str::from_utf8(bytes).unwrap_or_default()
    }
}

/// A message in the API. Fields have the Go implementation's order, and empty ones are omitted.
#[derive(Serialize)]
struct JsonMessage<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    host_id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    job_id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    msg: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    process_type: &'a str,
    source: &'a str,
    stream: &'a str,
    timestamp: GoTime,
    /// Our addition: the number of lines that are missing here.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<u64>,
    /// Where the hosts have those lines, by host.
    #[serde(skip_serializing_if = "Option::is_none")]
    ranges: Option<BTreeMap<String, LogRange>>,
}

/// Appends a notice of messages that a reader missed. It is an ordinary message, so that existing clients show it.
pub(crate) fn write_missing(missing: &Gap, ranges: Option<BTreeMap<String, LogRange>>, out: &mut Vec<u8>) {
    let lines = missing.messages;
    let json = JsonMessage {
        host_id: "",
        job_id: "",
        msg: &format!("flynn: {lines} lines are missing here: the app logged faster than they were read"),
        process_type: "",
        source: "flynn",
        stream: Stream::Gap.name(),
        timestamp: GoTime(DateTime::<Utc>::from_timestamp_micros(missing.micros)),
        missing: Some(lines),
        ranges,
    };
    let _ = serde_json::to_writer(&mut *out, &json);
    out.push(b'\n');
}

/// Parses the fields before the structured data.
struct Header<'a> {
    raw: &'a [u8],
    at: usize,
}

impl<'a> Header<'a> {
    /// Consumes the next field, which must be non-empty ASCII, and the space after it.
    fn range(&mut self) -> Result<Range<u16>, ParseError> {
        let rest = &self.raw[self.at..];
        let length =
            rest.iter().position(|byte| *byte == b' ').ok_or(ParseError::Malformed("its header is cut off"))?;
        if length == 0 || !rest[..length].iter().all(u8::is_ascii_graphic) {
            return Err(ParseError::Malformed("a field of its header is empty or not ASCII"));
        }
        let range = offset(self.at)..offset(self.at + length);
        self.at += length + 1;
        Ok(range)
    }

    fn field(&mut self) -> Result<&'a str, ParseError> {
        let start = self.at;
        self.range()?;
        std::str::from_utf8(&self.raw[start..self.at - 1]).map_err(|_| ParseError::Malformed("its header is not ASCII"))
    }
}

fn offset(at: usize) -> u16 {
    u16::try_from(at).expect("messages are shorter than 11000 bytes")
}

/// Returns the sequence number in the element `flynn`, and the length of all elements (RFC 5424 section 6.3).
fn structured_data(bytes: &[u8]) -> Result<(Option<u64>, usize), ParseError> {
    const TRUNCATED: ParseError = ParseError::Malformed("its structured data is cut off");
    if bytes.first() == Some(&b'-') {
        return Ok((None, 1));
    }
    let mut seq = None;
    let mut at = 0;
    while bytes.get(at) == Some(&b'[') {
        let name_end = |from: usize| {
            let ends = |byte: &u8| matches!(byte, b' ' | b']' | b'=');
            bytes[from..].iter().position(ends).map(|length| from + length).ok_or(TRUNCATED)
        };
        let mut end = name_end(at + 1)?;
        let is_flynn = &bytes[at + 1..end] == b"flynn";
        while bytes[end] == b' ' {
            let start = end + 1;
            end = name_end(start)?;
            let is_seq = is_flynn && &bytes[start..end] == b"seq";
            let value = bytes[end..].strip_prefix(b"=\"").ok_or(ParseError::Malformed("a parameter has no value"))?;
            let length = value_length(value).ok_or(TRUNCATED)?;
            if is_seq {
                seq = std::str::from_utf8(&value[..length]).ok().and_then(|number| number.parse().ok());
            }
            end += 2 + length + 1;
            if end >= bytes.len() {
                return Err(TRUNCATED);
            }
        }
        if bytes[end] != b']' {
            return Err(ParseError::Malformed("an element of its structured data does not end"));
        }
        at = end + 1;
    }
    if at == 0 { Err(ParseError::Malformed("its structured data is missing")) } else { Ok((seq, at)) }
}

/// Returns the length up to the closing quote. A backslash escapes the next byte.
fn value_length(value: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        match value.get(at)? {
            b'"' => return Some(at),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

#[cfg(test)]
mod tests;
