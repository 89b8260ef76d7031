//! Conditional requests (RFC 9110 section 13), in the order of section 13.2.2.

use chrono::{DateTime, Timelike as _, Utc};
use http::{HeaderMap, HeaderName, header};

use crate::digest::Digest;
use crate::files::File;

/// Identifies one version of a file.
#[derive(Clone, Debug)]
pub(crate) struct Validators {
    /// With its quotes; always a strong one.
    pub(crate) etag: Option<String>,
    pub(crate) modified: DateTime<Utc>,
}

/// The result of evaluating a request's preconditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Serve the file. `ranges` is false if `If-Range` names another version.
    Serve {
        ranges: bool,
    },
    NotModified,
    PreconditionFailed,
}

/// Evaluates the preconditions of a GET or HEAD.
pub(crate) fn evaluate(headers: &HeaderMap, validators: &Validators) -> Verdict {
    let failed = match text(headers, &header::IF_MATCH) {
        Some(tags) => !any_tag_matches(tags, validators, |tag| tag),
        None => time(headers, &header::IF_UNMODIFIED_SINCE).is_some_and(|time| validators.seconds() > time),
    };
    if failed {
        return Verdict::PreconditionFailed;
    }
    let is_cached = match text(headers, &header::IF_NONE_MATCH) {
        Some(tags) => any_tag_matches(tags, validators, weak),
        None => time(headers, &header::IF_MODIFIED_SINCE).is_some_and(|time| validators.seconds() <= time),
    };
    if is_cached {
        return Verdict::NotModified;
    }
    let ranges = text(headers, &header::IF_RANGE).is_none_or(|value| validators.matches(value));
    Verdict::Serve { ranges }
}

/// Whether a PUT may replace `current`. Clients update with `If-Match` and create with `If-None-Match: *`, so one of
/// two concurrent writers fails.
pub(crate) fn may_replace(headers: &HeaderMap, current: Option<&Validators>) -> bool {
    let matches_current = |tags: &str, comparable: fn(&str) -> &str| {
        current.is_some_and(|current| any_tag_matches(tags, current, comparable))
    };
    text(headers, &header::IF_MATCH).is_none_or(|tags| matches_current(tags, |tag| tag))
        && text(headers, &header::IF_NONE_MATCH).is_none_or(|tags| !matches_current(tags, weak))
}

fn weak(tag: &str) -> &str {
    tag.strip_prefix("W/").unwrap_or(tag)
}

/// Formats a time for HTTP headers.
pub(crate) fn http_date(time: DateTime<Utc>) -> String {
    time.format("%a, %d %b %Y %H:%M:%S GMT").to_string()
}

impl Validators {
    pub(crate) fn of(file: &File) -> Self {
        Self { etag: file.digest.as_ref().map(Digest::tag), modified: file.updated_at }
    }

    fn seconds(&self) -> DateTime<Utc> {
        self.modified.with_nanosecond(0).unwrap_or(self.modified)
    }

    /// Whether an entity tag or date matches this version exactly.
    fn matches(&self, value: &str) -> bool {
        match &self.etag {
            Some(etag) if value.starts_with('"') => etag == value,
            _ => parse_time(value).is_some_and(|time| time == self.seconds()),
        }
    }
}

fn any_tag_matches(tags: &str, validators: &Validators, comparable: impl Fn(&str) -> &str) -> bool {
    // Our tags hold no comma.
    let mut tags = tags.split(',').map(str::trim);
    tags.any(|tag| tag == "*" || validators.etag.as_deref().is_some_and(|etag| comparable(tag) == etag))
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok().filter(|value| !value.is_empty())
}

fn time(headers: &HeaderMap, name: &HeaderName) -> Option<DateTime<Utc>> {
    parse_time(text(headers, name)?)
}

fn parse_time(text: &str) -> Option<DateTime<Utc>> {
    DateTime::parse_from_rfc2822(text).ok().map(|time| time.with_timezone(&Utc))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn preconditions_are_evaluated_in_order() {
        let modified = DateTime::parse_from_rfc3339("2026-05-01T10:00:00.7Z").unwrap().with_timezone(&Utc);
        let validators = Validators { etag: Some("\"abc\"".to_owned()), modified };
        let (at, before, after) =
            (http_date(modified), "Fri, 01 May 2026 09:59:59 GMT", "Fri, 01 May 2026 10:00:01 GMT");
        assert_eq!(at, "Fri, 01 May 2026 10:00:00 GMT");
        let (serve, all) = (Verdict::Serve { ranges: true }, Verdict::Serve { ranges: false });
        for (headers, expected) in [
            (&[][..], serve),
            (&[("if-none-match", "\"abc\"")], Verdict::NotModified),
            (&[("if-none-match", "\"x\", W/\"abc\"")], Verdict::NotModified),
            (&[("if-none-match", "*")], Verdict::NotModified),
            (&[("if-none-match", "\"x\""), ("if-modified-since", after)], serve),
            (&[("if-modified-since", &at)], Verdict::NotModified),
            (&[("if-modified-since", before)], serve),
            (&[("if-modified-since", "yesterday")], serve),
            (&[("if-match", "\"abc\"")], serve),
            (&[("if-match", "W/\"abc\"")], Verdict::PreconditionFailed),
            (&[("if-match", "\"x\""), ("if-none-match", "\"abc\"")], Verdict::PreconditionFailed),
            (&[("if-unmodified-since", before)], Verdict::PreconditionFailed),
            (&[("if-unmodified-since", &at)], serve),
            (&[("if-range", "\"abc\"")], serve),
            (&[("if-range", "\"x\"")], all),
            (&[("if-range", &at)], serve),
            (&[("if-range", before)], all),
        ] {
            let pairs = headers
                .iter()
                .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap()));
            assert_eq!(evaluate(&pairs.collect(), &validators), expected, "{headers:?}");
        }
    }
}
