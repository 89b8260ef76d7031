//! Uploads to stores that differ in what they demand.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, RawQuery, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use flynn_archive::Key;
use flynn_destination::{Bucket, streams};
use flynn_types::backup::Destination;

const LOCK_REFUSAL: &str = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is \
    required for Put Object requests with Object Lock parameters</Message></Error>";
/// A little more than one part.
const LARGE_BYTES: usize = (8 << 20) + 1000;

/// Requires checksums while it is locked, and refuses them otherwise.
#[derive(Default)]
struct Store {
    is_locked: AtomicBool,
    fails_second_part_once: AtomicBool,
    is_down: AtomicBool,
    accepted_bytes: AtomicUsize,
}

async fn respond(
    State(store): State<Arc<Store>>,
    method: Method,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    if store.is_down.load(Ordering::Relaxed) {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }

    let query = query.unwrap_or_default();
    if method != Method::PUT {
        return "<Result><UploadId>1</UploadId><ETag>tag</ETag></Result>".into_response();
    }

    match (store.is_locked.load(Ordering::Relaxed), headers.contains_key("x-amz-checksum-sha256")) {
        (true, false) => return (StatusCode::BAD_REQUEST, LOCK_REFUSAL).into_response(),
        (false, true) => return (StatusCode::BAD_REQUEST, "Unsupported header").into_response(),
        _ => {}
    }
    if query.contains("partNumber=2") && store.fails_second_part_once.swap(false, Ordering::Relaxed) {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    store.accepted_bytes.fetch_add(body.len(), Ordering::Relaxed);
    [("etag", "tag")].into_response()
}

async fn start_store() -> (Arc<Store>, Destination) {
    let store = Arc::new(Store::default());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let router = axum::Router::new().fallback(respond).layer(DefaultBodyLimit::disable()).with_state(store.clone());
    tokio::spawn(axum::serve(listener, router).into_future());

    let destination = Destination::from_vars("s3://backups/shop", Key::generate().into(), |name| match name {
        "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("secret".to_owned()),
        "S3_ENDPOINT" => Some(endpoint.clone()),
        _ => None,
    });
    (store, destination)
}

/// Encryption adds a little to the size.
async fn assert_uploads(store: &Store, bucket: &Bucket, size: usize) {
    bucket.write("object", streams::from_bytes(vec![0; size]), 0).await.unwrap();
    let accepted = store.accepted_bytes.swap(0, Ordering::Relaxed);
    assert!((size..size + 10_000).contains(&accepted), "{accepted} of {size} bytes");
}

#[tokio::test]
async fn an_operator_locks_a_bucket_that_already_takes_backups() {
    let (store, destination) = start_store().await;
    for size in [100, LARGE_BYTES] {
        let bucket = Bucket::open(&destination).unwrap();
        for is_locked in [false, true] {
            store.is_locked.store(is_locked, Ordering::Relaxed);
            assert_uploads(&store, &bucket, size).await;
        }
    }
}

#[tokio::test]
async fn a_part_that_fails_is_sent_again() {
    let (store, destination) = start_store().await;
    store.fails_second_part_once.store(true, Ordering::Relaxed);

    assert_uploads(&store, &Bucket::open(&destination).unwrap(), LARGE_BYTES).await;

    assert!(!store.fails_second_part_once.load(Ordering::Relaxed));
}

#[tokio::test]
async fn a_backup_outlasts_a_restart_of_the_store_that_fails_a_check() {
    let (store, destination) = start_store().await;
    store.is_down.store(true, Ordering::Relaxed);

    let restart = async {
        Bucket::open(&destination).unwrap().check().await.unwrap_err();
        store.is_down.store(false, Ordering::Relaxed);
    };
    let bucket = Bucket::open_for_transfers(&destination).unwrap();
    tokio::join!(assert_uploads(&store, &bucket, 100), restart);
}
