//! Asks a log aggregator for the last message that it has from this host.

use std::collections::BTreeMap;
use std::io;

use flynn_types::host::SinkCursor;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Enough for a hundred thousand hosts.
const MAX_RESPONSE_BYTES: u64 = 16 << 20;

/// Calls `GET /cursors` on the aggregator at `host`. Returns `None` if it has no message of `host_id`. HTTP/1.0 avoids
/// chunked encoding.
pub(super) async fn fetch_cursor(host: &str, port: u16, host_id: &str) -> io::Result<Option<SinkCursor>> {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let mut stream = TcpStream::connect((bare, port)).await?;
    let request = format!("GET /cursors HTTP/1.0\r\nHost: {host}\r\nAccept: application/json\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response).await?;
    parse(&response, host_id).map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))
}

fn parse(response: &[u8], host_id: &str) -> Result<Option<SinkCursor>, String> {
    let end = response.windows(4).position(|window| window == b"\r\n\r\n").ok_or("response without headers")?;
    let head = String::from_utf8_lossy(&response[..end]);
    let body = &response[end + 4..];
    let status = head.lines().next().unwrap_or_default();
    if status.split(' ').nth(1) != Some("200") {
        return Err(format!("cursors were refused: {status:?}"));
    }
    let cursors: BTreeMap<String, SinkCursor> =
        serde_json::from_slice(body).map_err(|err| format!("cursors: {err}"))?;
    Ok(cursors.get(host_id).copied().filter(|cursor| cursor.time.is_set()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_response_yields_a_cursor() {
        let response =
            |status: &str, body: &str| parse(format!("HTTP/1.0 {status}\r\nA: b\r\n\r\n{body}").as_bytes(), "h");
        let found =
            response("200 OK", r#"{"h":{"time":"2026-01-02T03:04:05.000001Z","seq":7},"x":{}}"#).unwrap().unwrap();
        assert_eq!((found.seq, found.time.to_string().as_str()), (7, "2026-01-02T03:04:05.000001Z"));
        assert_eq!(response("200 OK", "{}"), Ok(None));
        assert!(response("500 Oops", "{}").unwrap_err().contains("500 Oops"));
        assert!(response("200 OK", "[").is_err());
        assert!(parse(b"HTTP/1.0 200 OK", "h").is_err());
    }
}
