//! Unreachable, slow or full databases and buckets. Responses say whether to retry, and nothing is left behind.

use std::io;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use flynn_test_postgres::{Database, DedicatedServer, Limits};
use futures_util::future::join_all;
use http::Method;
use tokio::sync::mpsc;

use crate::buckets;
use crate::proxy::Proxy;
use crate::rig::{Blobstore, Response, files_below, random, settings};

/// Asserts that the response asks the client to retry.
pub(crate) fn assert_retryable(response: &Response) {
    let error: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
    assert_eq!((response.status, response.header("retry-after")), (503, "1"), "{response:?}");
    assert_eq!((&error["code"], &error["retry"]), (&"service_unavailable".into(), &true.into()), "{error}");
}

/// Returns a request body and the sender that feeds it.
pub(crate) fn upload() -> (mpsc::Sender<io::Result<Bytes>>, Body) {
    let (sender, body) = mpsc::channel::<io::Result<Bytes>>(1);
    let stream = futures_util::stream::unfold(body, |mut body| async { body.recv().await.map(|item| (item, body)) });
    (sender, Body::from_stream(stream))
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_retryable_while_the_database_is_unreachable() {
    let (mut server, directory) = (DedicatedServer::start(Limits::default()).await, tempfile::tempdir().unwrap());
    let database = Database::at(server.options());
    let local = Blobstore::start_with(database.clone(), settings(directory.path(), "local")).await;
    let postgres = Blobstore::start_with(database.clone(), settings(directory.path(), "postgres")).await;
    let both = [&local, &postgres];
    local.put("/local", "old", &[]).await;
    postgres.put("/postgres", "old", &[]).await;
    // In the middle of an upload.
    let (senders, bodies): (Vec<_>, Vec<_>) = (0..2).map(|_| upload()).unzip();
    let puts = both.iter().zip(["/local", "/postgres"]).zip(bodies);
    let puts = join_all(puts.map(|((blobstore, path), body)| blobstore.send(Method::PUT, path, &[], body)));
    let killed = async {
        for sender in &senders {
            for _ in 0..8 {
                sender.send(Ok(random(200_000).into())).await.unwrap();
            }
        }
        server.kill().await;
        for sender in &senders {
            let _ = sender.send(Ok(random(600_000).into())).await; // refused when the server has already responded
        }
        drop(senders);
    };
    let (responses, ()) = tokio::join!(puts, killed);
    responses.iter().for_each(assert_retryable);
    let gets = join_all(both.iter().map(|blobstore| blobstore.get("/local")));
    gets.await.iter().for_each(assert_retryable);
    assert_eq!(local.get("/.well-known/status").await.status, 500);
    server.start_again().await;
    server.ready().await;
    for path in ["/local", "/postgres"] {
        assert_eq!(local.get(path).await.text(), "old");
        postgres.put(path, "new", &[]).await;
        assert_eq!(local.get(path).await.text(), "new");
    }
    // The failed upload's data is removed as well as the old blob.
    let deadline = tokio::time::Instant::now() + flynn_test_support::timeout::seconds(60);
    while files_below(directory.path()) > 0 {
        assert!(tokio::time::Instant::now() < deadline, "{} contents stay", files_below(directory.path()));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(postgres.contents().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_database_refuses_new_contents_and_keeps_the_old_ones() {
    let mut server = DedicatedServer::start(Limits { disk_mb: Some(200), ..Limits::default() }).await;
    let blobstore = Blobstore::start_on(Database::at(server.options())).await;
    blobstore.put("/f", "old", &[]).await;
    server.fill_disk().await;
    let response = blobstore.send(Method::PUT, "/f", &[], Body::from(random(3_000_000))).await;
    assert!(response.status >= 500, "{response:?}");
    server.free_disk().await;
    server.start_again().await;
    server.ready().await;
    assert_eq!(blobstore.get("/f").await.text(), "old");
    blobstore.put("/f", "new", &[]).await;
    assert_eq!((blobstore.get("/f").await.text(), blobstore.contents().await), ("new", 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_database_is_waited_for_but_not_for_ever() {
    let directory = tempfile::tempdir().unwrap();
    let blobstore = Blobstore::start_in(directory.path()).await;
    blobstore.put("/f", "old", &[]).await;
    let mut connection = blobstore.database.connect().await;
    let lock = "BEGIN; LOCK TABLE files IN SHARE MODE";
    sqlx::raw_sql(lock).execute(&mut connection).await.unwrap();
    let response = blobstore.send(Method::PUT, "/f", &[], Body::from("late")).await;
    assert_retryable(&response);
    let put = blobstore.send(Method::PUT, "/f", &[], Body::from("new"));
    let release = async {
        let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        while sqlx::query_scalar::<_, i64>(waiting).fetch_one(&mut connection).await.unwrap() == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        sqlx::raw_sql("COMMIT").execute(&mut connection).await.unwrap();
    };
    let (response, ()) = tokio::join!(put, release);
    assert_eq!((response.status, blobstore.get("/f").await.text(), files_below(directory.path())), (200, "new", 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_outage_during_an_upload_is_retryable_and_leaves_nothing() {
    let each = buckets::each("away").await.into_iter().map(|bucket| async move {
        let proxy = Proxy::to(bucket.port()).await;
        let settings = buckets::settings(&bucket, proxy.port(), &buckets::backend(&bucket));
        let blobstore = Blobstore::start_with(Database::empty().await, settings).await;
        blobstore.put("/f", "old", &[]).await;
        let (sender, body) = upload();
        let put = blobstore.send(Method::PUT, "/f", &[], body);
        let cut = async {
            let sender = sender;
            for _ in 0..40 {
                sender.send(Ok(random(1_000_000).into())).await.unwrap();
            }
            proxy.cut_and_refuse(u32::MAX);
            // Send only a few chunks: a client that keeps sending after a refusal may miss the response.
            for _ in 0..3 {
                let _ = sender.send(Ok(random(1_000_000).into())).await;
            }
        };
        let (response, ()) = tokio::join!(put, cut);
        assert_retryable(&response);
        proxy.cut_and_refuse(0);
        assert_eq!(blobstore.follow("/f", &[]).await.text(), "old");
        blobstore.put("/f", "new", &[]).await;
        assert_eq!(blobstore.follow("/f", &[]).await.text(), "new");
        let deadline = tokio::time::Instant::now() + flynn_test_support::timeout::seconds(120);
        while (bucket.objects(), blobstore.leftovers().await) != (1, 0) {
            assert!(tokio::time::Instant::now() < deadline, "{bucket:?}: {} objects", bucket.objects());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    join_all(each).await;
}
