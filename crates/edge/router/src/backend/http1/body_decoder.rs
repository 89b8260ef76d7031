//! Decodes a response body from the bytes after its head. Pure.

use std::io;

use bytes::{Buf as _, Bytes};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::chunked_encoding::{BodyEnd, ChunkParser};
use crate::guard::MAX_HEADERS;

/// How a body is delimited, and how far it was read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decoder {
    /// The body is complete, or the response has none.
    Done,
    /// This many bytes are left.
    Length(u64),
    Chunked {
        chunks: ChunkParser,
        trailers: Vec<u8>,
    },
    /// It ends when the backend closes the connection.
    UntilClose,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decoded {
    Data(Bytes),
    /// The body ends with them.
    Trailers(HeaderMap),
    End,
    /// The input is consumed, and the body is incomplete.
    NeedMore,
}

impl Decoder {
    pub(super) fn length(length: u64) -> Self {
        if length == 0 { Self::Done } else { Self::Length(length) }
    }

    pub(super) fn chunked() -> Self {
        Self::Chunked { chunks: ChunkParser::START, trailers: Vec::new() }
    }

    pub(super) fn is_done(&self) -> bool {
        *self == Self::Done
    }

    /// Takes the next part of the body from `input`. Bytes after the end of the body stay in `input`.
    pub(super) fn decode(&mut self, input: &mut Bytes) -> io::Result<Decoded> {
        loop {
            if self.is_done() {
                return Ok(Decoded::End);
            }
            if input.is_empty() {
                return Ok(Decoded::NeedMore);
            }
            let (chunks, trailers) = match self {
                Self::Chunked { chunks, trailers } => (chunks, trailers),
                Self::Length(left) => {
                    let part = usize::try_from(*left).unwrap_or(usize::MAX).min(input.len());
                    *self = Self::length(*left - part as u64);
                    return Ok(Decoded::Data(input.split_to(part)));
                }
                Self::Done | Self::UntilClose => return Ok(Decoded::Data(std::mem::take(input))),
            };
            let (is_data, is_trailer) =
                (matches!(chunks, ChunkParser::Data(_)), matches!(chunks, ChunkParser::Trailers { .. }));
            let (used, ending) = chunks.feed(input);
            if is_data {
                return Ok(Decoded::Data(input.split_to(used)));
            }
            if is_trailer {
                trailers.extend_from_slice(&input[..used]);
            }
            input.advance(used);
            match ending {
                None => {}
                Some(BodyEnd::Broken) => return Err(invalid("the response has invalid chunked encoding")),
                Some(BodyEnd::Complete) => {
                    let fields = parse_trailers(&std::mem::take(trailers).into())?;
                    *self = Self::Done;
                    return Ok(if fields.is_empty() { Decoded::End } else { Decoded::Trailers(fields) });
                }
            }
        }
    }

    /// Handles EOF from the backend. Fails if the body is incomplete.
    pub(super) fn handle_eof(&mut self) -> io::Result<()> {
        match self {
            Self::Done | Self::UntilClose => {
                *self = Self::Done;
                Ok(())
            }
            Self::Length(_) | Self::Chunked { .. } => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the backend closed the connection within its response",
            )),
        }
    }
}

/// Parses a trailer section, including its final empty line.
fn parse_trailers(section: &Bytes) -> io::Result<HeaderMap> {
    let mut scratch = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let Ok(httparse::Status::Complete((_, parsed))) = httparse::parse_headers(section, &mut scratch) else {
        return Err(invalid("the response has invalid trailers"));
    };
    fields(parsed, section)
}

/// Builds a header map whose values share the memory of `bytes`, from which they were parsed.
pub(super) fn fields(parsed: &[httparse::Header<'_>], bytes: &Bytes) -> io::Result<HeaderMap> {
    let mut fields = HeaderMap::with_capacity(parsed.len());
    for field in parsed {
        let name = HeaderName::from_bytes(field.name.as_bytes()).map_err(invalid)?;
        fields.append(name, HeaderValue::from_maybe_shared(bytes.slice_ref(field.value)).map_err(invalid)?);
    }
    Ok(fields)
}

/// Returns the error for a malformed response.
pub(super) fn invalid(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes `stream` in reads of `size` bytes. Returns the body, its trailers and the bytes after them.
    fn run(mut decoder: Decoder, stream: &[u8], size: usize) -> io::Result<(Vec<u8>, HeaderMap, Vec<u8>)> {
        let mut body = Vec::new();
        let mut trailers = HeaderMap::new();
        let mut rest = Vec::new();
        for piece in stream.chunks(size) {
            let mut input = Bytes::copy_from_slice(piece);
            loop {
                match decoder.decode(&mut input)? {
                    Decoded::Data(data) => body.extend_from_slice(&data),
                    Decoded::Trailers(fields) => trailers = fields,
                    Decoded::NeedMore => break,
                    Decoded::End => {
                        rest.extend_from_slice(&input);
                        break;
                    }
                }
            }
        }
        decoder.handle_eof()?;
        Ok((body, trailers, rest))
    }

    #[test]
    fn bodies_are_the_same_however_they_come() {
        for (decoder, stream, trailers) in [
            (Decoder::chunked as fn() -> Decoder, "3\r\nabc\r\nA ;x=\"y\"\r\n0123456789\r\n000\r\n\r\nnext", 0),
            (Decoder::chunked, "0d\r\nabc0123456789\r\n0\r\nX: 1\r\nX: 2\r\n\r\nnext", 2),
            (|| Decoder::length(13), "abc0123456789next", 0),
        ] {
            for size in [1, 2, 5, 100] {
                let (body, fields, rest) = run(decoder(), stream.as_bytes(), size).unwrap();
                assert_eq!(
                    (body.as_slice(), rest.as_slice()),
                    (&b"abc0123456789"[..], &b"next"[..]),
                    "{stream} {size}"
                );
                assert_eq!(fields.len(), trailers);
            }
        }
        assert_eq!(run(Decoder::UntilClose, b"all", 2).unwrap().0, b"all");
        assert_eq!(run(Decoder::length(0), b"next", 2).unwrap().2, b"next");
    }

    #[test]
    fn truncated_and_malformed_bodies_fail() {
        for stream in [
            "",
            "3\r\nabc\r\n",
            "0\r\n",
            "3\r\nabcd\r\n0\r\n\r\n",
            "\r\n\r\n",
            ";x\r\n\r\n",
            "3 3\r\nabc\r\n0\r\n\r\n",
            "3\nabc\r\n0\r\n\r\n",
            "0x3\r\nabc\r\n0\r\n\r\n",
            "0\r\nno field\r\n\r\n",
            "11111111111111111\r\n",
        ] {
            for size in [1, 100] {
                assert!(run(Decoder::chunked(), stream.as_bytes(), size).is_err(), "{stream:?}");
            }
        }
        assert_eq!(run(Decoder::length(3), b"ab", 1).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
