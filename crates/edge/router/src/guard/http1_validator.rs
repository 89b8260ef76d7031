//! Finds HTTP/1 request heads in a byte stream and refuses ambiguous ones, which allow request smuggling. Pure.
//!
//! hyper parses the same bytes afterwards. It silently drops a `Content-Length` next to a `Transfer-Encoding`, so the
//! framing is checked here, where the bytes are still as the client wrote them.

use std::mem::MaybeUninit;

use super::{REFUSED_METHOD, Refusal};
use crate::chunked_encoding::{BodyEnd, ChunkParser};

/// Maximum number of headers in a request; the same as hyper's limit.
pub(crate) const MAX_HEADERS: usize = 100;
/// Longest head of a request in bytes.
pub(crate) const MAX_HEAD: usize = 1 << 20;

/// Tracks the position in a stream of requests.
#[derive(Debug)]
pub(crate) struct Scanner {
    state: State,
    /// Heads so far.
    heads: u64,
    /// The last head says that no other request follows on its connection.
    is_last: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum State {
    /// Before or in a head, whose first `searched` bytes do not contain its end.
    Head {
        searched: usize,
    },
    /// In a body with this many bytes left.
    Body(u64),
    Chunked(ChunkParser),
    /// Another protocol, or a message that hyper refuses: the rest is not inspected.
    Opaque,
}

/// The result of [`Scanner::feed`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ScanResult {
    /// Number of bytes that may be forwarded. The rest is an incomplete head: feed it again with more bytes appended.
    pub(crate) cleared: usize,
    /// Set if the head after the cleared bytes must be refused.
    pub(crate) refused: Option<Refusal>,
}

impl Default for Scanner {
    fn default() -> Self {
        Self { state: State::Head { searched: 0 }, heads: 0, is_last: false }
    }
}

impl Scanner {
    /// Whether the next byte belongs to a head.
    pub(crate) fn at_head(&self) -> bool {
        matches!(self.state, State::Head { .. })
    }

    /// Whether the next byte belongs to a body.
    pub(crate) fn in_body(&self) -> bool {
        matches!(self.state, State::Body(_) | State::Chunked(_))
    }

    /// Number of heads so far.
    pub(crate) fn heads(&self) -> u64 {
        self.heads
    }

    /// Whether the client has said that no request follows the last one (RFC 9112 section 9.3).
    pub(crate) fn is_last(&self) -> bool {
        self.is_last
    }

    /// Whether the rest of the connection passes unchecked: after an upgrade, or a message that hyper rejects.
    pub(crate) fn is_opaque(&self) -> bool {
        self.state == State::Opaque
    }

    /// Inspects the bytes that follow those cleared so far.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> ScanResult {
        let mut cleared = 0;
        while cleared < bytes.len() {
            let rest = &bytes[cleared..];
            match &mut self.state {
                State::Opaque => return ScanResult { cleared: bytes.len(), refused: None },
                State::Body(left) => {
                    let part = usize::try_from(*left).unwrap_or(usize::MAX).min(rest.len());
                    *left -= part as u64;
                    cleared += part;
                    if *left == 0 {
                        self.state = State::Head { searched: 0 };
                    }
                }
                State::Chunked(chunks) => {
                    let (used, ending) = chunks.feed(rest);
                    cleared += used;
                    match ending {
                        None => {}
                        Some(BodyEnd::Complete) => self.state = State::Head { searched: 0 },
                        // hyper is equally strict and closes such a connection itself.
                        Some(BodyEnd::Broken) => self.state = State::Opaque,
                    }
                }
                State::Head { searched } => {
                    // Skip empty lines before a request (RFC 9112 section 2.2).
                    let blank = rest.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
                    if blank > 0 {
                        cleared += blank;
                        *searched = 0;
                        continue;
                    }
                    // Parse again only after a line ends. A head has few lines, so a slow client costs little.
                    let is_new_line = rest[*searched..].contains(&b'\n');
                    if *searched > 0 && !is_new_line {
                        *searched = rest.len();
                        let refused = (rest.len() > MAX_HEAD).then_some(Refusal::HeadTooLarge);
                        return ScanResult { cleared, refused };
                    }
                    match head(rest) {
                        Ok(Some((length, framing))) => {
                            cleared += length;
                            self.state = framing.body;
                            self.heads += 1;
                            self.is_last = framing.is_last;
                        }
                        Ok(None) => {
                            *searched = rest.len();
                            let refused = (rest.len() > MAX_HEAD).then_some(Refusal::HeadTooLarge);
                            return ScanResult { cleared, refused };
                        }
                        Err(refusal) => return ScanResult { cleared, refused: Some(refusal) },
                    }
                }
            }
        }
        ScanResult { cleared, refused: None }
    }
}

/// The framing that a request's headers declare.
struct Framing {
    body: State,
    /// No other request follows on the connection.
    is_last: bool,
}

/// Returns the length and framing of the head at the start of `bytes`, or `None` while it is incomplete.
fn head(bytes: &[u8]) -> Result<Option<(usize, Framing)>, Refusal> {
    let mut fields = [const { MaybeUninit::uninit() }; MAX_HEADERS];
    let mut request = httparse::Request::new(&mut []);
    let length = match request.parse_with_uninit_headers(bytes, &mut fields) {
        Ok(httparse::Status::Complete(length)) => length,
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(httparse::Error::TooManyHeaders) => return Err(Refusal::HeadTooLarge),
        Err(_) => return Err(Refusal::Malformed("the request is not HTTP")),
    };
    if length > MAX_HEAD {
        return Err(Refusal::HeadTooLarge);
    }
    let minor = request.version.unwrap_or(0);
    let mut framing = framing(request.headers, minor)?;
    match request.method {
        Some(REFUSED_METHOD) => return Err(Refusal::Malformed("the method is reserved")),
        // Its response closes the connection.
        Some("CONNECT") => framing.body = State::Opaque,
        _ => {}
    }
    Ok(Some((length, framing)))
}

fn framing(fields: &[httparse::Header<'_>], minor_version: u8) -> Result<Framing, Refusal> {
    let mut length = None;
    let mut chunked = false;
    let mut hosts = 0;
    let mut upgrade = false;
    let (mut close, mut keep_alive) = (false, false);
    for field in fields {
        if field.name.eq_ignore_ascii_case("content-length") {
            let value = decimal(field.value).ok_or(Refusal::Malformed("Content-Length is no number"))?;
            if length.is_some_and(|previous| previous != value) {
                return Err(Refusal::Malformed("Content-Length is given twice"));
            }
            length = Some(value);
        } else if field.name.eq_ignore_ascii_case("transfer-encoding") {
            if chunked || minor_version == 0 || !field.value.trim_ascii().eq_ignore_ascii_case(b"chunked") {
                return Err(Refusal::Malformed("Transfer-Encoding is other than chunked"));
            }
            chunked = true;
        } else if field.name.eq_ignore_ascii_case("host") {
            hosts += 1;
        } else if field.name.eq_ignore_ascii_case("connection") {
            for token in field.value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
                upgrade |= token.eq_ignore_ascii_case(b"upgrade");
                close |= token.eq_ignore_ascii_case(b"close");
                keep_alive |= token.eq_ignore_ascii_case(b"keep-alive");
            }
        }
    }
    if hosts > 1 {
        return Err(Refusal::Malformed("Host is given twice"));
    }
    if hosts == 0 && minor_version > 0 {
        return Err(Refusal::NoHost);
    }
    let body = match (length, chunked) {
        (Some(_), true) => {
            return Err(Refusal::Malformed("Content-Length and Transfer-Encoding exclude each other"));
        }
        // The connection closes after the response or becomes a tunnel: no other request follows.
        _ if upgrade => State::Opaque,
        (None, true) => State::Chunked(ChunkParser::START),
        (None | Some(0), false) => State::Head { searched: 0 },
        (Some(length), false) => State::Body(length),
    };
    Ok(Framing { body, is_last: close || minor_version == 0 && !keep_alive })
}

/// Digits and nothing else: no sign, no list, no blanks inside.
fn decimal(value: &[u8]) -> Option<u64> {
    if value.is_empty() || !value.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(value).ok()?.parse().ok()
}

#[cfg(test)]
mod tests;
