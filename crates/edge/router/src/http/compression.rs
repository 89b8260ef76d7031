//! Compresses text responses with gzip.

use std::io::{self, Write as _};

use bytes::Bytes;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};

/// A shorter body fits into one packet anyway.
const MIN_LENGTH: u64 = 1024;

pub(crate) struct Gzip(Box<GzEncoder<Vec<u8>>>);

impl Gzip {
    /// Changes the response's headers and returns the encoder, if the response is worth compressing.
    pub(super) fn start<B>(response: &mut Response<B>, is_accepted: bool) -> Option<Self> {
        if response.status() != StatusCode::OK || !is_compressible(response.headers()) {
            return None;
        }
        let headers = response.headers_mut();
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        if !is_accepted {
            return None;
        }

        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        headers.remove(CONTENT_LENGTH);
        headers.remove(ACCEPT_RANGES);
        // A strong validator promises equal bytes.
        let etag = text(headers, ETAG);
        if let Some(weak) = etag.starts_with('"').then(|| HeaderValue::from_str(&format!("W/{etag}")).ok()).flatten() {
            headers.insert(ETAG, weak);
        }
        Some(Self(Box::new(GzEncoder::new(Vec::new(), flate2::Compression::new(3)))))
    }

    /// Holds nothing back, because the app may be streaming its response.
    pub(super) fn compress(&mut self, data: &[u8]) -> io::Result<Bytes> {
        self.0.write_all(data)?;
        self.0.flush()?;
        Ok(std::mem::take(self.0.get_mut()).into())
    }

    pub(super) fn finish(self) -> io::Result<Bytes> {
        self.0.finish().map(Bytes::from)
    }
}

pub(super) fn accepts_gzip<B>(request: &Request<B>) -> bool {
    let is_gzip = |item: &str| {
        let (coding, weight) = item.split_once(';').unwrap_or((item, ""));
        coding.trim().eq_ignore_ascii_case("gzip") && weight.trim().trim_start_matches("q=").parse::<f32>() != Ok(0.0)
    };
    request.method() != Method::HEAD && text(request.headers(), ACCEPT_ENCODING).split(',').any(is_gzip)
}

fn is_compressible(headers: &HeaderMap) -> bool {
    let kind = text(headers, CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
    let is_text =
        kind.starts_with("text/") || ["json", "xml", "javascript", "wasm"].iter().any(|end| kind.ends_with(end));
    let is_stream = kind == "text/event-stream" || kind.starts_with("application/grpc");
    let is_short = text(headers, CONTENT_LENGTH).parse().is_ok_and(|length: u64| length < MIN_LENGTH);
    let is_final = headers.contains_key(CONTENT_ENCODING) || text(headers, CACHE_CONTROL).contains("no-transform");
    is_text && !is_stream && !is_short && !is_final
}

fn text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
