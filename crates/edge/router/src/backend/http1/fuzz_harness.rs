//! Parses a response from memory in small reads. Tests and the fuzzer check that read boundaries make no difference.

use bytes::Bytes;
use http::Method;

use super::body_decoder::{Decoded, Decoder};
use super::head_codec::HeadParser;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ParsedResponse {
    status: u16,
    fields: usize,
    body: Vec<u8>,
    trailers: usize,
    is_complete: bool,
}

/// Parses `bytes` as the response to a GET, `size` bytes at a time. Returns `None` without a complete, valid head.
pub(crate) fn read(bytes: &[u8], size: usize) -> Option<ParsedResponse> {
    let mut parser = HeadParser::default();
    let mut body = None;
    let mut parsed = ParsedResponse::default();
    for piece in bytes.chunks(size.max(1)) {
        let mut input = Bytes::copy_from_slice(piece);
        if body.is_none() {
            let Some(response_head) = parser.feed(input, &Method::GET).ok()? else { continue };
            (parsed.status, parsed.fields) =
                (response_head.response.status().as_u16(), response_head.response.headers().len());
            (body, input) = (Some(response_head.body), response_head.rest);
        }
        let decoder = body.as_mut()?;
        if !decode(decoder, &mut input, &mut parsed) {
            return Some(parsed);
        }
    }
    let mut decoder = body?;
    parsed.is_complete = decoder.handle_eof().is_ok();
    Some(parsed)
}

/// Returns false if the body is malformed.
fn decode(decoder: &mut Decoder, input: &mut Bytes, parsed: &mut ParsedResponse) -> bool {
    loop {
        match decoder.decode(input) {
            Ok(Decoded::Data(data)) => parsed.body.extend_from_slice(&data),
            Ok(Decoded::Trailers(fields)) => parsed.trailers = fields.len(),
            Ok(Decoded::NeedMore | Decoded::End) => return true,
            Err(_) => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::read;

    proptest::proptest! {
        #[test]
        fn read_boundaries_make_no_difference(
            parts in proptest::collection::vec(proptest::sample::select(vec![
                "HTTP/1.1 200 OK\r\n", "HTTP/1.1 100 Continue\r\n\r\n", "HTTP/1.0 404 No\r\n", "Content-Length: 3\r\n", "\r\n", "abc",
                "Transfer-Encoding: chunked\r\n", "3\r\nabc\r\n", "3;x\r\nabc\r\n", "0\r\n\r\n", "0\r\nX: y\r\n\r\n", "X: y\r\n", ":", "\n",
            ]), 0..20),
            size in 1..9_usize,
        ) {
            let stream = parts.concat() + "\r\n";
            proptest::prop_assert_eq!(read(stream.as_bytes(), size), read(stream.as_bytes(), stream.len()));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..300)) {
            read(&[b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", &bytes[..]].concat(), 11);
            read(&bytes, 11);
        }
    }
}
