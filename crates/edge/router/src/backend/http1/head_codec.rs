//! Writes request heads and parses response heads (RFC 9112 sections 2 to 6). Pure.

use std::io::{self, Write as _};
use std::mem::MaybeUninit;

use bytes::{Bytes, BytesMut};
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, Method, Response, StatusCode, Version};
use hyper::ext::ReasonPhrase;

use super::body_decoder::{Decoder, fields, invalid};
use crate::guard::MAX_HEADERS;
use crate::headers::connection_tokens;

/// Longest head of a response in bytes.
const MAX_HEAD: usize = 256 * 1024;

/// Writes a request's head.
pub(super) fn write_request(head: &Parts, out: &mut Vec<u8>) {
    out.extend_from_slice(head.method.as_str().as_bytes());
    out.push(b' ');
    match (head.uri.scheme(), head.uri.path_and_query()) {
        (None, Some(target)) => out.extend_from_slice(target.as_str().as_bytes()),
        // Writing to a `Vec` cannot fail.
        _ => drop(write!(out, "{}", head.uri)),
    }
    out.extend_from_slice(b" HTTP/1.1\r\n");
    write_headers(&head.headers, out);
}

/// Writes headers and the empty line after them.
pub(super) fn write_headers(fields: &HeaderMap, out: &mut Vec<u8>) {
    for (name, value) in fields {
        out.extend_from_slice(name.as_str().as_bytes());
        out.extend_from_slice(b": ");
        out.extend_from_slice(value.as_bytes());
        out.extend_from_slice(b"\r\n");
    }
    out.extend_from_slice(b"\r\n");
}

/// A parsed response head, with the framing that it implies.
#[derive(Debug)]
pub(super) struct ResponseHead {
    pub(super) response: Response<()>,
    pub(super) body: Decoder,
    /// Whether the backend accepts another request on the connection.
    pub(super) keep_alive: bool,
    /// Bytes that were read after the head.
    pub(super) rest: Bytes,
}

/// Assembles a response head and skips interim (1xx) responses.
#[derive(Default)]
pub(super) struct HeadParser {
    buffer: BytesMut,
}

impl HeadParser {
    /// Adds the next bytes. Returns the response head once it is complete; `method` is the request's.
    pub(super) fn feed(&mut self, piece: Bytes, method: &Method) -> io::Result<Option<ResponseHead>> {
        let mut bytes = if self.buffer.is_empty() {
            piece
        } else {
            // Parse again only after a line ends. A head has few lines, so a slow backend costs little.
            let is_new_line = piece.contains(&b'\n');
            self.buffer.extend_from_slice(&piece);
            if !is_new_line {
                return check_head_size(self.buffer.len()).map(|()| None);
            }
            self.buffer.split().freeze()
        };
        while !bytes.is_empty() {
            let Some((length, response)) = parse(&bytes)? else {
                check_head_size(bytes.len())?;
                self.buffer = bytes.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
                return Ok(None);
            };
            check_head_size(length)?;
            let rest = bytes.split_off(length);
            if !response.status().is_informational() || response.status() == StatusCode::SWITCHING_PROTOCOLS {
                return response_head(response, method, rest).map(Some);
            }
            bytes = rest;
        }
        Ok(None)
    }
}

/// Fails if a complete or partial head of this length exceeds the limit.
fn check_head_size(length: usize) -> io::Result<()> {
    if length > MAX_HEAD { Err(invalid("the response head is too long")) } else { Ok(()) }
}

/// Returns the head at the start of `bytes` and its length, or `None` while it is incomplete.
fn parse(bytes: &Bytes) -> io::Result<Option<(usize, Response<()>)>> {
    let mut scratch = [const { MaybeUninit::uninit() }; MAX_HEADERS];
    let mut parsed = httparse::Response::new(&mut []);
    let config = httparse::ParserConfig::default();
    let status = config.parse_response_with_uninit_headers(&mut parsed, bytes, &mut scratch).map_err(invalid)?;
    let httparse::Status::Complete(length) = status else { return Ok(None) };
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::from_u16(parsed.code.unwrap_or_default()).map_err(invalid)?;
    *response.version_mut() = if parsed.version == Some(1) { Version::HTTP_11 } else { Version::HTTP_10 };
    let reason = parsed.reason.filter(|reason| response.status().canonical_reason() != Some(reason));
    if let Some(reason) = reason.and_then(|reason| ReasonPhrase::try_from(reason.as_bytes()).ok()) {
        response.extensions_mut().insert(reason);
    }
    *response.headers_mut() = fields(parsed.headers, bytes)?;
    Ok(Some((length, response)))
}

fn response_head(mut response: Response<()>, method: &Method, rest: Bytes) -> io::Result<ResponseHead> {
    let body = framing(&mut response, method)?;
    let has_token = |word: &str| connection_tokens(response.headers()).any(|token| token.eq_ignore_ascii_case(word));
    let keep_alive = match response.version() {
        Version::HTTP_11 => !has_token("close"),
        _ => has_token("keep-alive") && !has_token("close"),
    };
    Ok(ResponseHead { keep_alive: keep_alive && body != Decoder::UntilClose, response, body, rest })
}

/// How the body of a response is delimited (RFC 9112 section 6.3).
fn framing(response: &mut Response<()>, method: &Method) -> io::Result<Decoder> {
    let bodyless = [StatusCode::SWITCHING_PROTOCOLS, StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED];
    if *method == Method::HEAD || bodyless.contains(&response.status()) {
        return Ok(Decoder::Done);
    }
    let (version, headers) = (response.version(), response.headers_mut());
    if let Some(last) = headers.get_all(TRANSFER_ENCODING).iter().next_back() {
        if version == Version::HTTP_10 {
            return Err(invalid("the HTTP/1.0 response has a Transfer-Encoding"));
        }
        let last = last.as_bytes().rsplit(|byte| *byte == b',').next().unwrap_or_default();
        let is_chunked = last.trim_ascii().eq_ignore_ascii_case(b"chunked");
        // Transfer-Encoding overrides Content-Length, which would mislead the next hop.
        headers.remove(CONTENT_LENGTH);
        return Ok(if is_chunked { Decoder::chunked() } else { Decoder::UntilClose });
    }
    let mut lengths =
        headers.get_all(CONTENT_LENGTH).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let Some(first) = lengths.next().map(<[u8]>::trim_ascii) else { return Ok(Decoder::UntilClose) };
    let is_valid = lengths.all(|other| other.trim_ascii() == first) && first.iter().all(u8::is_ascii_digit);
    let length = std::str::from_utf8(first).ok().filter(|_| is_valid).and_then(|text| text.parse().ok());
    length.map(Decoder::length).ok_or_else(|| invalid("the response has an invalid Content-Length"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(stream: &str, size: usize, method: &Method) -> io::Result<Option<ResponseHead>> {
        let mut parser = HeadParser::default();
        for (number, piece) in stream.as_bytes().chunks(size).enumerate() {
            if let Some(mut response_head) = parser.feed(Bytes::copy_from_slice(piece), method)? {
                let mut rest = BytesMut::from(&response_head.rest[..]);
                rest.extend_from_slice(stream.as_bytes().get((number + 1) * size..).unwrap_or_default());
                response_head.rest = rest.freeze();
                return Ok(Some(response_head));
            }
        }
        Ok(None)
    }

    #[test]
    fn heads_are_the_same_however_they_come() {
        let stream = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n\
                      HTTP/1.1 200 Fine\r\nX:  a \r\nx: b\r\nContent-Length: 3\r\n\r\nabc";
        for size in [1, 7, 1000] {
            let ResponseHead { response, body, keep_alive, rest } = read(stream, size, &Method::GET).unwrap().unwrap();
            assert_eq!((response.status(), response.version(), keep_alive), (StatusCode::OK, Version::HTTP_11, true));
            assert_eq!(response.extensions().get::<ReasonPhrase>().unwrap().as_bytes(), b"Fine");
            assert_eq!(response.headers().get_all("x").iter().collect::<Vec<_>>(), ["a", "b"]);
            assert_eq!((body, &rest[..]), (Decoder::Length(3), &b"abc"[..]));
        }
        assert!(read("HTTP/1.1 200 OK\r\nX: a\r\n", 3, &Method::GET).unwrap().is_none());
    }

    #[test]
    fn headers_determine_the_framing() {
        let length = |length| Some((Decoder::length(length), true));
        let chunked = Some((Decoder::chunked(), true));
        let until_close = || Some((Decoder::UntilClose, false));
        for (line, fields, expected) in [
            ("1.1 200", "Content-Length: 5", length(5)),
            ("1.1 200", "Content-Length: 5, 5\r\nContent-Length: 5", length(5)),
            ("1.1 200", "Content-Length: 0", length(0)),
            ("1.1 200", "Content-Length: 5\r\nConnection: x, Close", Some((Decoder::Length(5), false))),
            ("1.0 200", "Content-Length: 5", Some((Decoder::Length(5), false))),
            ("1.0 200", "Content-Length: 5\r\nConnection: Keep-Alive", length(5)),
            ("1.1 204", "Content-Length: 5", length(0)),
            ("1.1 304", "Transfer-Encoding: chunked", length(0)),
            ("1.1 200", "Transfer-Encoding: gzip, Chunked\r\nContent-Length: 5", chunked),
            ("1.1 200", "Transfer-Encoding: gzip", until_close()),
            ("1.1 200", "X: y", until_close()),
            ("1.1 200", "Content-Length: 5\r\nContent-Length: 6", None),
            ("1.1 200", "Content-Length: +5", None),
            ("1.1 200", "Content-Length:", None),
            ("1.1 200", "Content-Length: 99999999999999999999", None),
            ("1.0 200", "Transfer-Encoding: chunked", None),
            ("1.1 200", "no field", None),
            ("2.0 200", "X: y", None),
        ] {
            let read = read(&format!("HTTP/{line} OK\r\n{fields}\r\n\r\n"), 1000, &Method::GET);
            let read = read
                .ok()
                .map(|response_head| response_head.unwrap())
                .map(|response_head| (response_head.body, response_head.keep_alive));
            assert_eq!(read, expected, "{line} {fields}");
        }
        let head = read("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", 9, &Method::HEAD).unwrap().unwrap();
        assert_eq!((head.body, head.response.headers()[CONTENT_LENGTH].as_bytes()), (Decoder::Done, &b"5"[..]));
    }

    #[test]
    fn heads_have_a_limit() {
        let long = format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "x".repeat(MAX_HEAD));
        assert!(read(&long, 10_000, &Method::GET).is_err());
        let many = format!("HTTP/1.1 200 OK\r\n{}\r\n", "X: y\r\n".repeat(MAX_HEADERS + 1));
        assert!(read(&many, 1000, &Method::GET).is_err());
    }
}
