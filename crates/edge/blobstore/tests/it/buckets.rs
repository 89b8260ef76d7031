//! Blobs in buckets of S3, Google Cloud Storage and Azure.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use flynn_blobstore::Settings;
use flynn_test_buckets::{Bucket, CloudProvider};
use flynn_test_postgres::Database;
use futures_util::future::join_all;
use http::Method;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::faults::upload;
use crate::proxy::Proxy;
use crate::rig::{Blobstore, Response, etag, random, variables};

/// A bucket of each kind for a test.
pub(crate) async fn each(test: &'static str) -> Vec<Bucket> {
    let make = move || CloudProvider::ALL.map(|provider| Bucket::create(provider, test)).into();
    flynn_tasks::blocking(make).await.expect("no panic")
}

/// Returns settings as in the production guide. `port` belongs to the bucket's server or a proxy for it.
pub(crate) fn settings(bucket: &Bucket, port: u16, default: &str) -> Settings {
    let (endpoint, (name, secret)) = (bucket.endpoint(port), bucket.keys());
    let vars = match bucket.provider {
        CloudProvider::S3 => vec![
            ("BACKEND", "s3"),
            ("S3_BUCKET", &*bucket.name),
            ("S3_REGION", "eu-west-1"),
            ("S3_ENDPOINT", &*endpoint),
            ("AWS_ACCESS_KEY_ID", name),
            ("AWS_SECRET_ACCESS_KEY", secret),
        ],
        CloudProvider::Gcs => vec![
            ("BACKEND", "gcs"),
            ("GCS_BUCKET", &*bucket.name),
            ("GCS_ENDPOINT", &*endpoint),
            ("GCS_CREDENTIALS", secret),
        ],
        CloudProvider::Azure => vec![
            ("BACKEND", "azure"),
            ("AZURE_CONTAINER", &*bucket.name),
            ("AZURE_ENDPOINT", &*endpoint),
            ("AZURE_STORAGE_ACCOUNT", name),
            ("AZURE_STORAGE_KEY", secret),
        ],
    };
    variables(&[&vars[..], &[("DEFAULT_BACKEND", default)]].concat())
}

/// Name of the only backend of [`settings`].
pub(crate) fn backend(bucket: &Bucket) -> String {
    format!("{:?}", bucket.provider).to_lowercase()
}

async fn start(bucket: &Bucket) -> Blobstore {
    Blobstore::start_with(Database::empty().await, settings(bucket, bucket.port(), &backend(bucket))).await
}

/// Waits until there are this many objects and no upload is unfinished.
pub(crate) async fn wait_for_objects(bucket: &Bucket, count: usize) {
    wait_for_counts(bucket, count, || (bucket.objects(), bucket.uploads())).await;
}

async fn wait_for_counts(bucket: &Bucket, count: usize, counts: impl Fn() -> (usize, usize)) {
    let deadline = tokio::time::Instant::now() + flynn_test_support::timeout::seconds(60);
    while counts() != (count, 0) {
        let last = counts();
        assert!(tokio::time::Instant::now() < deadline, "{bucket:?}: waited for {count} objects, there are {last:?}");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

fn assert_content(response: &Response, content: &[u8]) {
    assert_eq!((response.status, response.body.len()), (200, content.len()));
    assert!(response.body == content);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_redirected_to_a_signed_url() {
    for bucket in each("addresses").await {
        let blobstore = start(&bucket).await;
        blobstore.put("/f", "0123456789", &[("content-type", "text/x")]).await;
        let response = blobstore.get("/f").await;
        assert_eq!((response.status, response.text()), (302, ""));
        let first = response.header("location").to_owned();
        assert!(first.starts_with(&format!("{}/{}/", bucket.endpoint(bucket.port()), bucket.name)), "{first}");
        let head = blobstore.head("/f").await;
        assert_eq!((head.status, head.header("content-length"), head.header("content-type")), (200, "10", "text/x"));
        assert_eq!(head.header("etag"), etag(b"0123456789"));
        let response = blobstore.follow("/f", &[]).await;
        assert_eq!((response.text(), response.header("content-type")), ("0123456789", "text/x"));
        let response = blobstore.follow("/f", &[("range", "bytes=2-4")]).await;
        assert_eq!((response.status, response.text(), response.header("content-range")), (206, "234", "bytes 2-4/10"));
        // After a replacement, the old URL returns 404.
        assert_eq!(blobstore.fetch(&first, &[]).await.text(), "0123456789");
        blobstore.put("/f", "new", &[]).await;
        assert_eq!(blobstore.fetch(&first, &[]).await.status, 404);
        assert_eq!(blobstore.follow("/f", &[]).await.text(), "new");
        blobstore.delete("/f").await;
        assert_eq!((blobstore.get("/f").await.status, blobstore.head("/f").await.status), (404, 404));
        wait_for_objects(&bucket, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_all_sizes_are_stored_copied_appended_and_deleted() {
    for bucket in each("files").await {
        let blobstore = Arc::new(start(&bucket).await);
        // Sizes around that of a part, and an empty file.
        let part = 8 * 1024 * 1024;
        let clients = [0, 1, part - 1, part, 2 * part + 1].map(|size| {
            let blobstore = Arc::clone(&blobstore);
            tokio::spawn(async move {
                let (path, content) = (format!("/size/{size}"), Bytes::from(random(size)));
                blobstore.put(&path, content.clone(), &[("content-type", "text/plain")]).await;
                assert_content(&blobstore.follow(&path, &[]).await, &content);
                assert_eq!(blobstore.head(&path).await.header("etag"), etag(&content));
                let copy = format!("/copy/{size}");
                blobstore.put(&copy, "", &[("blobstore-copy-from", &path)]).await;
                if size > 0 {
                    let more = random(300_000);
                    blobstore.put(&path, more.clone(), &[("blobstore-offset", &size.to_string())]).await;
                    let all = [&content[..], &more].concat();
                    assert_content(&blobstore.follow(&path, &[]).await, &all);
                    assert_eq!(blobstore.head(&path).await.header("etag"), etag(&all));
                }
                let response = blobstore.follow(&copy, &[]).await;
                assert_content(&response, &content);
                assert_eq!(response.header("content-type"), "text/plain");
            })
        });
        for client in join_all(clients).await {
            client.unwrap();
        }
        let response = blobstore.send(Method::PUT, "/size/1", &[("blobstore-offset", "7")], Body::from("x")).await;
        assert_eq!(response.status, 500);
        wait_for_objects(&bucket, 10).await;
        blobstore.delete("/copy").await;
        wait_for_objects(&bucket, 5).await;
        blobstore.delete("/size").await;
        wait_for_objects(&bucket, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_and_concurrent_uploads_leave_one_whole_content() {
    for bucket in each("broken").await {
        let blobstore = Arc::new(start(&bucket).await);
        blobstore.put("/f", "old", &[]).await;
        for head in ["content-length: 50000000\r\n\r\n", "transfer-encoding: chunked\r\n\r\n2faf080\r\n"] {
            let mut stream = TcpStream::connect(blobstore.address).await.unwrap();
            stream.write_all(format!("PUT /f HTTP/1.1\r\nhost: x\r\n{head}").as_bytes()).await.unwrap();
            stream.write_all(&random(20_000_000)).await.unwrap();
            drop(stream);
            assert_eq!(blobstore.follow("/f", &[]).await.text(), "old");
        }
        wait_for_objects(&bucket, 1).await; // the aborted uploads left nothing
        let contents: Vec<Bytes> = (0..4).map(|_| Bytes::from(random(9_000_000))).collect();
        let puts = contents.iter().map(|content| {
            let (blobstore, content) = (Arc::clone(&blobstore), content.clone());
            tokio::spawn(async move { blobstore.put("/f", content, &[]).await })
        });
        for put in join_all(puts).await {
            put.unwrap();
        }
        let response = blobstore.follow("/f", &[]).await;
        assert!(contents.contains(&response.body));
        assert_eq!(blobstore.head("/f").await.header("etag"), etag(&response.body));
        wait_for_objects(&bucket, 1).await;
        assert_eq!(blobstore.leftovers().await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transient_store_failures_are_retried() {
    for bucket in each("moments").await {
        let proxy = Proxy::to(bucket.port()).await;
        let settings = settings(&bucket, proxy.port(), &backend(&bucket));
        let blobstore = Blobstore::start_with(Database::empty().await, settings).await;
        blobstore.put("/small", "x", &[]).await;
        let content = Bytes::from(random(60_000_000));
        let (sender, body) = upload();
        let upload = blobstore.send(Method::PUT, "/f", &[], body);
        let sending = async {
            for (number, chunk) in content.chunks(1_000_000).enumerate() {
                sender.send(Ok(Bytes::copy_from_slice(chunk))).await.unwrap();
                if number % 20 == 19 {
                    proxy.cut_and_refuse(2);
                }
            }
            drop(sender);
        };
        let (response, ()) = tokio::join!(upload, sending);
        assert_eq!((response.status, response.text()), (200, ""));
        assert_content(&blobstore.follow("/f", &[]).await, &content);
        proxy.cut_and_refuse(2);
        blobstore.put("/f", "!", &[("blobstore-offset", "60000000")]).await;
        assert_eq!(blobstore.head("/f").await.header("etag"), etag(&[&content[..], b"!"].concat()));
        // An upload whose first response was lost stays until a lifecycle rule removes it.
        wait_for_counts(&bucket, 2, || (bucket.objects(), 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_bucket_is_reported() {
    for bucket in each("lost").await {
        let blobstore = start(&bucket).await;
        assert_eq!(blobstore.head("/f").await.status, 404); // it has started serving
        bucket.remove();
        // In one request, and in parts.
        for size in [1, 8 * 1024 * 1024] {
            let response = blobstore.send(Method::PUT, "/f", &[], Body::from(random(size))).await;
            assert!(response.status >= 500, "{response:?}");
        }
        assert_eq!(blobstore.get("/f").await.status, 404);
        let error = start(&bucket).await.wait_for_failure().await;
        let expected = format!("use the bucket {} of the backend {}: is it there", bucket.name, backend(&bucket));
        assert!(error.starts_with(&expected), "{error}");
        assert!(error.contains("NoSuchBucket") || error.contains("ContainerNotFound"), "{error}");
    }
}

/// Settings of a bucket of S3 whose keys come from the machine's metadata. Both are on loopback.
fn instance_role_settings(bucket: &Bucket, metadata: u16) -> Settings {
    variables(&[
        ("BACKEND", "s3"),
        ("S3_BUCKET", &bucket.name),
        ("S3_ENDPOINT", &bucket.endpoint(bucket.port())),
        ("S3_EC2_ROLE", "true"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &format!("http://127.0.0.1:{metadata}")),
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_instance_role_provides_credentials() {
    let bucket = flynn_tasks::blocking(|| Bucket::create(CloudProvider::S3, "role")).await.unwrap();
    let blobstore =
        Blobstore::start_with(Database::empty().await, instance_role_settings(&bucket, Bucket::metadata_port())).await;
    blobstore.put("/f", "x", &[]).await;
    assert!(blobstore.get("/f").await.header("location").contains("machine-id"));
    assert_eq!(blobstore.follow("/f", &[]).await.text(), "x");
    // The metadata service does not respond, as with EC2's default hop limit.
    let silent = Proxy::to(Bucket::metadata_port()).await;
    silent.cut_and_refuse(u32::MAX);
    let blobstore =
        Blobstore::start_with(Database::empty().await, instance_role_settings(&bucket, silent.port())).await;
    let error = blobstore.wait_for_failure().await;
    assert!(error.contains("--http-put-response-hop-limit 2"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_minio_bucket_is_created() {
    let bucket = flynn_tasks::blocking(|| Bucket::create(CloudProvider::S3, "made")).await.unwrap();
    bucket.remove();
    let minio = variables(&[
        (
            "BACKEND_M",
            &format!("backend=minio bucket={} insecure=true endpoint=127.0.0.1:{}", bucket.name, bucket.port()),
        ),
        ("BACKEND_M_ACCESS_KEY_ID", "id"),
        ("BACKEND_M_SECRET_ACCESS_KEY", "secret"),
        ("DEFAULT_BACKEND", "m"),
    ]);
    let blobstore = Blobstore::start_with(Database::empty().await, minio).await;
    blobstore.put("/f", "x", &[]).await;
    assert_eq!(blobstore.follow("/f", &[]).await.text(), "x");
    wait_for_objects(&bucket, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn contents_stay_where_they_are_when_the_default_changes() {
    for bucket in each("changes").await {
        let (database, name) = (Database::empty().await, backend(&bucket));
        let before = Blobstore::start_with(database.clone(), settings(&bucket, bucket.port(), "postgres")).await;
        let after = Blobstore::start_with(database.clone(), settings(&bucket, bucket.port(), &name)).await;
        before.put("/postgres", "in the database", &[]).await;
        after.put("/bucket", "at the store", &[]).await;
        for blobstore in [&before, &after] {
            assert_eq!(blobstore.get("/postgres").await.text(), "in the database");
            assert_eq!(blobstore.follow("/bucket", &[]).await.text(), "at the store");
        }
        before.put("/bucket", "!", &[("blobstore-offset", "12")]).await;
        assert_eq!(after.follow("/bucket", &[]).await.text(), "at the store!");
        wait_for_objects(&bucket, 1).await;
        before.put("/bucket", "moved", &[]).await;
        assert_eq!(after.get("/bucket").await.text(), "moved");
        wait_for_objects(&bucket, 0).await;
    }
}
