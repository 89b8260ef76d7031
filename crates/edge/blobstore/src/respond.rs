//! Plans the response to a GET or HEAD of a file, without I/O.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use uuid::Uuid;

use crate::conditions::{Validators, Verdict, evaluate, http_date};
use crate::files::File;
use crate::ranges::{RequestedRanges, parse_ranges};

/// A part of a response body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Text(Bytes),
    Content(Range<u64>),
}

/// A planned response.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) parts: VecDeque<Part>,
}

impl Plan {
    fn new(status: StatusCode) -> Self {
        Self { status, headers: HeaderMap::new(), parts: VecDeque::new() }
    }

    /// Skips invalid values. Only the content type can be one, because a client supplied it.
    fn set(&mut self, name: HeaderName, value: &str) {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            self.headers.insert(name, value);
        }
    }

    /// Returns the length of the body.
    pub(crate) fn length(&self) -> u64 {
        let lengths = self.parts.iter().map(|part| match part {
            Part::Text(text) => text.len() as u64,
            Part::Content(range) => range.end - range.start,
        });
        lengths.sum()
    }
}

/// Plans the response to a request with these headers.
pub(crate) fn plan(file: &File, headers: &HeaderMap) -> Plan {
    let validators = Validators::of(file);
    let size = u64::try_from(file.size).unwrap_or(0);
    let mut plan = match evaluate(headers, &validators) {
        Verdict::PreconditionFailed => Plan::new(StatusCode::PRECONDITION_FAILED),
        Verdict::NotModified => Plan::new(StatusCode::NOT_MODIFIED),
        Verdict::Serve { ranges } => {
            let range = headers.get(header::RANGE).filter(|_| ranges).and_then(|value| value.to_str().ok());
            content(&file.content_type, size, range.map_or(RequestedRanges::All, |value| parse_ranges(value, size)))
        }
    };
    plan.set(header::LAST_MODIFIED, &http_date(validators.modified));
    if let Some(etag) = &validators.etag {
        plan.set(header::ETAG, etag);
    }
    plan
}

fn content(content_type: &str, size: u64, requested: RequestedRanges) -> Plan {
    let mut plan = match requested {
        RequestedRanges::Unsatisfiable => {
            let mut plan = Plan::new(StatusCode::RANGE_NOT_SATISFIABLE);
            plan.set(header::CONTENT_RANGE, &format!("bytes */{size}"));
            return plan;
        }
        RequestedRanges::All => {
            let mut plan = Plan::new(StatusCode::OK);
            plan.set(header::CONTENT_TYPE, content_type);
            plan.parts.push_back(Part::Content(0..size));
            plan
        }
        RequestedRanges::Parts(parts) => match parts.as_slice() {
            [range] => {
                let mut plan = Plan::new(StatusCode::PARTIAL_CONTENT);
                plan.set(header::CONTENT_TYPE, content_type);
                plan.set(header::CONTENT_RANGE, &content_range(range, size));
                plan.parts.push_back(Part::Content(range.clone()));
                plan
            }
            parts => multipart(content_type, size, parts),
        },
    };
    plan.set(header::ACCEPT_RANGES, "bytes");
    plan.set(header::CONTENT_LENGTH, &plan.length().to_string());
    plan
}

fn multipart(content_type: &str, size: u64, ranges: &[Range<u64>]) -> Plan {
    let boundary = Uuid::new_v4().simple().to_string();
    let mut plan = Plan::new(StatusCode::PARTIAL_CONTENT);
    plan.set(header::CONTENT_TYPE, &format!("multipart/byteranges; boundary={boundary}"));
    for (at, range) in ranges.iter().enumerate() {
        let separator = if at == 0 { "" } else { "\r\n" };
        let range_line = content_range(range, size);
        let head =
            format!("{separator}--{boundary}\r\nContent-Range: {range_line}\r\nContent-Type: {content_type}\r\n\r\n");
        plan.parts.push_back(Part::Text(head.into()));
        plan.parts.push_back(Part::Content(range.clone()));
    }
    plan.parts.push_back(Part::Text(format!("\r\n--{boundary}--\r\n").into()));
    plan
}

fn content_range(range: &Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", range.start, range.end - 1)
}
