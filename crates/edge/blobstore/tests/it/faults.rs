//! Databases and buckets that are away, slow or full: who asks is told whether to ask again, and nothing is left.

use std::io;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use flynn_test_postgres::{Database, Limits, OwnServer};
use futures_util::future::join_all;
use http::Method;
use tokio::sync::mpsc;

use crate::buckets;
use crate::rig::{Answer, Blobstore, files_below, random, settings};
use crate::wire::Wire;

/// An answer that says: the same request may succeed later.
pub(crate) fn says_try_again(answer: &Answer) {
    let error: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    assert_eq!((answer.status, answer.header("retry-after")), (503, "1"), "{answer:?}");
    assert_eq!((&error["code"], &error["retry"]), (&"service_unavailable".into(), &true.into()), "{error}");
}

/// An upload that is fed by hand.
pub(crate) fn upload() -> (mpsc::Sender<io::Result<Bytes>>, Body) {
    let (sender, body) = mpsc::channel::<io::Result<Bytes>>(1);
    let stream = futures_util::stream::unfold(body, |mut body| async { body.recv().await.map(|item| (item, body)) });
    (sender, Body::from_stream(stream))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_is_away_is_told_and_used_when_it_is_back() {
    let (mut server, folder) = (OwnServer::start(Limits::default()).await, tempfile::tempdir().unwrap());
    let database = Database::at(server.options());
    let local = Blobstore::start_with(database.clone(), settings(folder.path(), "local")).await;
    let postgres = Blobstore::start_with(database.clone(), settings(folder.path(), "postgres")).await;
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
            let _ = sender.send(Ok(random(600_000).into())).await; // refused when the answer is there already
        }
        drop(senders);
    };
    let (answers, ()) = tokio::join!(puts, killed);
    answers.iter().for_each(says_try_again);
    let gets = join_all(both.iter().map(|blobstore| blobstore.get("/local")));
    gets.await.iter().for_each(says_try_again);
    assert_eq!(local.get("/.well-known/status").await.status, 500);
    server.start_again().await;
    server.ready().await;
    for path in ["/local", "/postgres"] {
        assert_eq!(local.get(path).await.text(), "old");
        postgres.put(path, "new", &[]).await;
        assert_eq!(local.get(path).await.text(), "new");
    }
    // What the upload has left is removed with the old content.
    let deadline = tokio::time::Instant::now() + flynn_test_support::timeout::seconds(60);
    while files_below(folder.path()) > 0 {
        assert!(tokio::time::Instant::now() < deadline, "{} contents stay", files_below(folder.path()));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(postgres.contents().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_database_refuses_new_contents_and_keeps_the_old_ones() {
    let mut server = OwnServer::start(Limits { disk_mb: Some(200), ..Limits::default() }).await;
    let blobstore = Blobstore::start_on(Database::at(server.options())).await;
    blobstore.put("/f", "old", &[]).await;
    server.fill_disk().await;
    let answer = blobstore.send(Method::PUT, "/f", &[], Body::from(random(3_000_000))).await;
    assert!(answer.status >= 500, "{answer:?}");
    server.free_disk().await;
    server.start_again().await;
    server.ready().await;
    assert_eq!(blobstore.get("/f").await.text(), "old");
    blobstore.put("/f", "new", &[]).await;
    assert_eq!((blobstore.get("/f").await.text(), blobstore.contents().await), ("new", 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_database_is_waited_for_but_not_for_ever() {
    let folder = tempfile::tempdir().unwrap();
    let blobstore = Blobstore::start_in(folder.path()).await;
    blobstore.put("/f", "old", &[]).await;
    let mut connection = blobstore.database.connect().await;
    let lock = "BEGIN; LOCK TABLE files IN SHARE MODE";
    sqlx::raw_sql(lock).execute(&mut connection).await.unwrap();
    let answer = blobstore.send(Method::PUT, "/f", &[], Body::from("late")).await;
    says_try_again(&answer);
    let put = blobstore.send(Method::PUT, "/f", &[], Body::from("new"));
    let release = async {
        let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        while sqlx::query_scalar::<_, i64>(waiting).fetch_one(&mut connection).await.unwrap() == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        sqlx::raw_sql("COMMIT").execute(&mut connection).await.unwrap();
    };
    let (answer, ()) = tokio::join!(put, release);
    assert_eq!((answer.status, blobstore.get("/f").await.text(), files_below(folder.path())), (200, "new", 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_goes_away_in_an_upload_is_told_and_nothing_stays() {
    let each = buckets::each("away").await.into_iter().map(|bucket| async move {
        let wire = Wire::to(bucket.port()).await;
        let settings = buckets::settings(&bucket, wire.port(), &buckets::backend(&bucket));
        let blobstore = Blobstore::start_with(Database::empty().await, settings).await;
        blobstore.put("/f", "old", &[]).await;
        let (sender, body) = upload();
        let put = blobstore.send(Method::PUT, "/f", &[], body);
        let cut = async {
            let sender = sender;
            for _ in 0..40 {
                sender.send(Ok(random(1_000_000).into())).await.unwrap();
            }
            wire.cut_and_refuse(u32::MAX);
            // Not without end: who sends on and on after a refusal may miss the answer.
            for _ in 0..3 {
                let _ = sender.send(Ok(random(1_000_000).into())).await;
            }
        };
        let (answer, ()) = tokio::join!(put, cut);
        says_try_again(&answer);
        wire.cut_and_refuse(0);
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
