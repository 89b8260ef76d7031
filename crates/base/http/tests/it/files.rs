//! Responses with parts of files.

use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use flynn_http::{FilePart, Piece, SendFile};
use futures_util::stream;
use http::Version;
use http_body_util::BodyExt as _;
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;

use super::*;

const SIZE: usize = 3_000_000;

/// Returns pseudo-random bytes, so that a wrong offset shows.
fn random_bytes() -> Vec<u8> {
    (0..SIZE as u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8).collect()
}

/// Parts of a file, in any order, with text between them.
fn pieces(file: &Arc<File>) -> Vec<Piece> {
    let text = |text: &'static str| Piece::Bytes(Bytes::from_static(text.as_bytes()));
    let part = |offset, length| Piece::File(FilePart { file: Arc::clone(file), offset, length });
    let max = FilePart::MAX;
    let last = SIZE as u64 - 1;
    let all = [part(0, max), part(max as u64, max), part(2 * max as u64, SIZE - 2 * max)];
    let mixed = [text("begin"), part(1000, 5), part(0, 700_001), text("a"), text("b"), part(last, 1)];
    mixed.into_iter().chain(all).chain([text("end")]).collect()
}

fn expected() -> Vec<u8> {
    let random_bytes = random_bytes();
    [
        b"begin",
        &random_bytes[1000..1005],
        &random_bytes[..700_001],
        b"ab",
        &random_bytes[SIZE - 1..],
        &random_bytes,
        b"end",
    ]
    .concat()
}

async fn start_with(content: &[u8]) -> Server {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(content).unwrap();
    let file = Arc::new(file);
    let length = expected().len() as u64;
    let response = async move |request: Request| {
        let send_file: &SendFile = request.extensions().get().expect("every request has it");
        let pieces = pieces(&file).into_iter().map(Ok::<_, std::io::Error>);
        Response::new(send_file.body(length, stream::iter(pieces)))
    };
    start(Router::new().route("/file", get(response)).route("/text", get(async || "text"))).await
}

#[tokio::test]
async fn requests_that_come_at_once_on_one_connection_get_text_and_files_in_order() {
    let server = start_with(&random_bytes()).await;
    let expected = expected();
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let paths = ["/file", "/text", "/file", "/file", "/text"];
    let requests = paths.map(|path| format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n"));
    stream.write_all(requests.concat().as_bytes()).await.unwrap();
    let mut reader = tokio::io::BufReader::new(stream);
    for path in paths {
        let mut head = String::new();
        let mut line = String::new();
        while line != "\r\n" {
            line.clear();
            tokio::io::AsyncBufReadExt::read_line(&mut reader, &mut line).await.unwrap();
            head += &line.to_lowercase();
        }
        let body = if path == "/text" { b"text" } else { &*expected };
        assert!(head.starts_with("http/1.1 200 ok\r\n"), "{head}");
        assert!(head.contains(&format!("content-length: {}\r\n", body.len())), "{head}");
        let mut read = vec![0; body.len()];
        reader.read_exact(&mut read).await.unwrap();
        assert!(read == body, "{path}");
    }
}

#[tokio::test]
async fn both_versions_of_http_get_files() {
    let server = start_with(&random_bytes()).await;
    let expected = expected();
    for version in [Version::HTTP_11, Version::HTTP_2] {
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        let client = builder.http2_only(version == Version::HTTP_2).build_http::<Body>();
        for _ in 0..2 {
            let response = client.get(format!("http://{}/file", server.address).parse().unwrap()).await.unwrap();
            assert_eq!(response.version(), version);
            assert!(response.into_body().collect().await.unwrap().to_bytes() == expected, "{version:?}");
        }
    }
}

#[tokio::test]
async fn a_truncated_file_aborts_the_response() {
    let server = start_with(&random_bytes()[..900_000]).await;
    let expected = expected();
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"GET /file HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await; // may be reset at the end
    let body = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
    // The body ends before the first part that lies beyond the end of the file.
    assert!(response[body..] == expected[..700_013], "{} bytes", response.len() - body);
}
