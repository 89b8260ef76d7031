//! Peers that hang, vanish or lie.

use flynn_http::with_text_fallbacks;
use http::HeaderMap;

use super::*;

/// A server that sends fixed bytes on every connection, and then hangs or closes.
async fn fixed(bytes: &'static [u8], closes: bool) -> (Client, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(&format!("http://{}", listener.local_addr().unwrap()));
    let task = tokio::spawn(async move {
        let mut open = Vec::new();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let _ = stream.read(&mut request).await.unwrap();
            stream.write_all(bytes).await.unwrap();
            if !closes {
                open.push(stream);
            }
        }
    });
    (client, task)
}

#[tokio::test]
async fn truncated_responses_are_retryable_errors() {
    for bytes in [
        b"".as_slice(),
        b"HTTP/1.1 200 O",
        b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n{}",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n",
    ] {
        let (client, server) = fixed(bytes, true).await;
        let err = client.get_json::<Value>("/").await.unwrap_err();
        assert!(err.is_retryable(), "{err} after {}", String::from_utf8_lossy(bytes));
        server.abort();
    }
    let (client, server) = fixed(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhello", true).await;
    let mut download = client.open("/", &HeaderMap::new()).await.unwrap();
    assert_eq!(download.length, Some(10));
    assert_eq!(download.bytes.next().await.unwrap().unwrap(), b"hello".as_slice());
    assert!(download.bytes.next().await.unwrap().unwrap_err().is_retryable());
    assert!(download.bytes.next().await.is_none());
    server.abort();
}

#[tokio::test]
async fn a_server_that_hangs_is_given_up_after_the_timeout() {
    let limit = Duration::from_millis(200);
    let (client, server) = fixed(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n", false).await;
    let client = client.with_timeout(limit).with_stall_limit(limit);
    assert!(matches!(client.get_json::<Value>("/").await, Err(ClientError::Timeout { .. })));
    let mut download = client.open("/", &HeaderMap::new()).await.unwrap();
    assert!(matches!(download.bytes.next().await, Some(Err(ClientError::Broken { .. }))));
    server.abort();
    let (client, server) = fixed(b"", false).await;
    let client = client.with_timeout(limit);
    assert!(matches!(client.open("/", &HeaderMap::new()).await.err(), Some(ClientError::Timeout { .. })));
    assert!(matches!(client.events::<u8>("/").await.err(), Some(ClientError::Timeout { .. })));
    assert!(matches!(client.upgrade("/", &(), "x").await.err(), Some(ClientError::Timeout { .. })));
    server.abort();
}

#[tokio::test]
async fn plain_text_errors_keep_their_status_and_5xx_is_retryable() {
    for (bytes, status, text, passes) in [
        (b"HTTP/1.1 503 No\r\nContent-Length: 5\r\n\r\nlater".as_slice(), 503, "later", true),
        (b"HTTP/1.1 404 No\r\nContent-Length: 19\r\n\r\n404 page not found\n", 404, "404 page not found", false),
        (b"HTTP/1.1 403 No\r\nContent-Length: 6\r\n\r\n{\"a\":1", 403, "{\"a\":1", false),
    ] {
        let (client, server) = fixed(bytes, true).await;
        let err = client.get_json::<Value>("/").await.unwrap_err();
        assert_eq!((err.status(), err.to_string().as_str(), err.is_retryable()), (Some(status), text, passes));
        server.abort();
    }
}

#[tokio::test]
async fn a_reader_that_stops_is_cut_off_and_others_do_not_notice() {
    let dropped = CancellationToken::new();
    let guarded = dropped.clone();
    let endless = move || {
        let guard = guarded.clone().drop_guard(); // cancels when the stream is dropped
        let items = futures_util::stream::repeat("x".repeat(1 << 16)).map(move |text| {
            let _alive = &guard;
            Ok::<_, String>(text)
        });
        async move { sse(items) }
    };
    let server = start(Router::new().route("/", get(endless)).route("/ok", get(|| async { axum::Json(1) }))).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut begin = [0; 12];
    stream.read_exact(&mut begin).await.unwrap();
    assert_eq!(&begin, b"HTTP/1.1 200");
    assert_eq!(server.client.get_json::<u8>("/ok").await.unwrap(), 1);
    assert!(!dropped.is_cancelled());
    // The server drops the stream although the client keeps the connection open.
    let ended = tokio::time::timeout(flynn_test_support::timeout::seconds(10), dropped.cancelled()).await;
    assert!(ended.is_ok(), "the stream is still alive");
    drop(stream);
}

#[tokio::test]
async fn unknown_paths_and_wrong_methods_are_answered_as_text() {
    let server = start(with_text_fallbacks(Router::new().route("/a", get(|| async {})))).await;
    let response = raw(&server, b"GET /b HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 404") && response.ends_with("\r\n\r\n404 page not found\n"), "{response}");
    assert!(response.contains("content-type: text/plain; charset=utf-8\r\n"), "{response}");
    let response = raw(&server, b"PUT /a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 405"), "{response}");
}

#[tokio::test]
async fn request_ids_come_back_or_are_made() {
    let server = start(Router::new().route("/", get(|| async {}))).await;
    let with = raw(&server, b"GET / HTTP/1.1\r\nHost: x\r\nX-Request-ID: abc\r\nConnection: close\r\n\r\n").await;
    assert!(with.contains("x-request-id: abc\r\n"), "{with}");
    let without = raw(&server, b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
    let id = without.lines().find_map(|line| line.strip_prefix("x-request-id: ")).unwrap();
    assert!(uuid::Uuid::parse_str(id).is_ok(), "{id}");
}

#[tokio::test]
async fn connect_retries_wait_for_a_starting_server() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let client = Client::new(&format!("http://{address}")).with_connect_retry_timeout(Duration::from_secs(20));
    let request = tokio::spawn(async move { client.get_json::<u8>("/").await });
    let without_retries = Client::new(&format!("http://{address}")).get_json::<u8>("/").await;
    assert!(matches!(without_retries, Err(ClientError::Connect { .. })));
    let listener = TcpListener::bind(address).await.unwrap();
    let router = Router::new().route("/", get(|| async { axum::Json(1) }));
    let _server = tokio::spawn(serve(listener, router, CancellationToken::new(), ServerOptions::default()));
    assert_eq!(request.await.unwrap().unwrap(), 1);
}

#[tokio::test]
async fn keys_are_for_one_host_wherever_requests_lead() {
    let header = |headers: HeaderMap| async move {
        axum::Json(headers.get("authorization").map(|value| value.to_str().unwrap().to_owned()))
    };
    let other = start(Router::new().route("/", get(header))).await;
    let target = format!("http://localhost:{}/", other.address.port());
    let redirect = target.clone();
    let cross_host = move || {
        let target = redirect.clone();
        async move { Redirect::to(&target) }
    };
    let router = Router::new().route("/own", get(header)).route("/away", get(cross_host));
    let server = start(router.route("/near", get(|| async { Redirect::temporary("/own") }))).await;
    let client = server.client.clone().with_basic_auth("key");
    let own = format!("{}/own", client.base());
    let key = Some("Basic OmtleQ==");
    for (path, sent) in [("/own", key), (&own, key), ("/near", key), ("/away", None), (&target, None)] {
        assert_eq!(client.get_json::<Option<String>>(path).await.unwrap().as_deref(), sent, "{path}");
    }
}

#[tokio::test]
async fn a_rejection_arrives_although_the_handler_ignored_the_body() {
    async fn refuse() -> Failure {
        ApiError::conflict("not now").into()
    }
    let server = start(Router::new().route("/", put(refuse))).await;
    let body = vec![b'x'; 3 << 20];
    let head = format!("PUT / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
    let response = raw(&server, &[head.as_bytes(), &body].concat()).await;
    assert!(response.starts_with("HTTP/1.1 409") && response.contains("not now"), "{response}");
}

#[tokio::test]
async fn a_new_connection_gets_its_first_response_during_shutdown() {
    let server = start(Router::new().route("/", get(|| async { "hello" }))).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    // Accepted in order: when this response is there, the server has the other connection too.
    assert!(raw(&server, b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.ends_with("hello"));
    server.shutdown.cancel();
    tokio::task::yield_now().await;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    tokio::time::timeout(flynn_test_support::timeout::seconds(10), stream.read_to_end(&mut response))
        .await
        .unwrap()
        .unwrap();
    let response = String::from_utf8_lossy(&response);
    assert!(response.ends_with("hello") && response.contains("connection: close"), "{response}");
    server.task.await.unwrap().unwrap();
}
