//! Files move between backends while they are used.

use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use flynn_blobstore::{Config, Migration, OldBlobPolicy, Settings, clean_up, migrate};
use flynn_test_buckets::Bucket;
use flynn_test_postgres::Database;
use futures_util::future::join_all;
use http::Method;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::buckets;
use crate::rig::{Blobstore, config, etag, files_below, random, settings, variables};

/// A directory and buckets, as existing clusters name them.
fn all_backends(directory: &Path, buckets: &[Bucket], default: &str) -> Settings {
    let [s3, gcs, azure] = buckets else { panic!("one of each") };
    let at = |bucket: &Bucket| format!("endpoint={}", bucket.endpoint(bucket.port()));
    let (name, secret) = azure.keys();
    variables(&[
        ("DEFAULT_BACKEND", default),
        ("BACKEND_LOCAL", "backend=local"),
        ("BACKEND_LOCAL_PATH", directory.to_str().expect("a path of ours")),
        ("BACKEND_S3", &format!("backend=s3 {} bucket={} access_key_id=id secret_access_key=x", at(s3), s3.name)),
        ("BACKEND_GCS", &format!("backend=gcs {} bucket={}", at(gcs), gcs.name)),
        ("BACKEND_GCS_KEY", gcs.keys().1),
        ("BACKEND_AZURE", &format!("backend=azure {} container={} account_name={name}", at(azure), azure.name)),
        ("BACKEND_AZURE_ACCOUNT_KEY", secret),
    ])
}

/// Moves files to the default backend. Returns the number of errors and the progress lines.
pub(crate) async fn run_migration(config: &Config, old: OldBlobPolicy, prefix: &str) -> (usize, Vec<String>) {
    let (lines, migration) = (Mutex::new(Vec::new()), Migration { concurrency: 3, prefix: prefix.to_owned(), old });
    let report = |line: &str| lines.lock().push(line.to_owned());
    let errors = migrate(config, &migration, &report, &CancellationToken::new()).await.expect("it runs");
    (errors.expect("it is not interrupted"), lines.into_inner())
}

async fn run_cleanup(config: &Config) {
    let left = clean_up(config, 3, &|_: &str| {}, &CancellationToken::new()).await.expect("it runs");
    assert_eq!(left, Some(0));
}

/// Stores, reads, appends to, copies, replaces and deletes its own files until `stop` is cancelled. Returns the number
/// of rounds.
async fn use_files(blobstore: Arc<Blobstore>, client: usize, stop: CancellationToken) -> usize {
    let mut rounds = 0;
    while !stop.is_cancelled() || rounds == 0 {
        let (path, copy) = (format!("/used/{client}/{}", rounds % 3), format!("/used/{client}/copy"));
        let (content, more) = (random(1 + rounds * 70_001 % 600_000), random(100));
        blobstore.put(&path, content.clone(), &[]).await;
        assert!(blobstore.read(&path).await.body == content, "{path}");
        blobstore.put(&path, more.clone(), &[("blobstore-offset", &content.len().to_string())]).await;
        let all = [content, more].concat();
        assert!(blobstore.read(&path).await.body == all, "{path}");
        blobstore.put(&copy, "", &[("blobstore-copy-from", &path)]).await;
        assert_eq!(blobstore.delete(&path).await.status, 200);
        assert_eq!(blobstore.get(&path).await.status, 404);
        assert!(blobstore.read(&copy).await.body == all, "{copy}");
        blobstore.delete(&copy).await;
        if rounds % 2 == 0 {
            blobstore.put(&path, all, &[]).await; // stays, and may be moved
        }
        rounds += 1;
    }
    rounds
}

/// Reads the files again and again until `stop` is cancelled.
async fn read_files(blobstore: Arc<Blobstore>, files: Arc<Vec<(String, Bytes)>>, stop: CancellationToken) {
    for (path, content) in files.iter().cycle() {
        assert!(blobstore.read(path).await.body == content, "{path}");
        if stop.is_cancelled() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_move_from_backend_to_backend_while_all_is_used() {
    let (database, directory, buckets) =
        (Database::empty().await, tempfile::tempdir().unwrap(), buckets::each("moves").await);
    // Two files need several parts in a bucket, and move at the same time.
    let sizes = [0, 1, 300_000, 9_000_000, 9_000_000].into_iter().chain([0, 1, 300_000].repeat(5));
    let files: Vec<_> =
        sizes.enumerate().map(|(number, size)| (format!("/kept/{number}"), Bytes::from(random(size)))).collect();
    let files = Arc::new(files);
    let mut from = "postgres";
    let first = Blobstore::start_on(database.clone()).await;
    for (path, content) in files.iter() {
        first.put(path, content.clone(), &[("content-type", "text/x")]).await;
    }
    let head = first.head("/kept/3").await;
    for to in ["local", "s3", "azure", "gcs", "postgres"] {
        let settings = all_backends(directory.path(), &buckets, to);
        let config = config(&database, settings.clone());
        let (blobstore, stop) =
            (Arc::new(Blobstore::start_with(database.clone(), settings).await), CancellationToken::new());
        let users = (0..2).map(|client| tokio::spawn(use_files(Arc::clone(&blobstore), client, stop.clone())));
        let users: Vec<_> = users.collect();
        let reader = tokio::spawn(read_files(Arc::clone(&blobstore), Arc::clone(&files), stop.clone()));
        let (errors, lines) = run_migration(&config, OldBlobPolicy::Remove, "").await;
        stop.cancel();
        assert!(join_all(users).await.into_iter().all(|rounds| rounds.unwrap() > 0));
        reader.await.unwrap();
        assert_eq!(errors, 0, "{lines:#?}");
        let line = lines.iter().find(|line| line.contains("Moving /kept/3 (")).expect("every file is reported");
        assert!(line.ends_with(&format!(", 9000000 bytes) from {from} to {to}")), "{line}");
        for (path, content) in files.iter() {
            let response = blobstore.read(path).await;
            assert!(response.body == content && response.header("content-type") == "text/x", "{path}");
        }
        let again = blobstore.head("/kept/3").await;
        assert_eq!(
            (again.header("etag"), again.header("last-modified")),
            (head.header("etag"), head.header("last-modified"))
        );
        assert_eq!(run_migration(&config, OldBlobPolicy::Remove, "").await, (0, vec![]), "nothing is elsewhere");
        from = to;
    }
    // Ten minutes later, all signed URLs of the old blobs have expired.
    let mut connection = database.connect().await;
    sqlx::query("UPDATE files SET deleted_at = now() WHERE deleted_at > now()").execute(&mut connection).await.unwrap();
    run_cleanup(&config(&database, all_backends(directory.path(), &buckets, "postgres"))).await;
    assert_eq!(files_below(directory.path()), 0);
    for bucket in &buckets {
        buckets::wait_for_objects(bucket, 0).await;
    }
    let rows =
        sqlx::query_as::<_, (i64, i64)>("SELECT count(*), (SELECT count(*) FROM pg_largeobject_metadata) FROM files");
    let (rows, large_objects) = rows.fetch_one(&mut connection).await.unwrap();
    assert_eq!(rows, large_objects, "every row has its content, and every content its row");
}

#[tokio::test]
async fn without_delete_old_blobs_stay_until_cleanup() {
    let (database, directory) = (Database::empty().await, tempfile::tempdir().unwrap());
    let (local, postgres) = (settings(directory.path(), "local"), settings(directory.path(), "postgres"));
    let blobstore = Blobstore::start_with(database.clone(), postgres.clone()).await;
    for path in ["/a/1", "/a/2", "/b"] {
        blobstore.put(path, path.to_owned(), &[]).await;
    }
    let counts = async || (blobstore.contents().await, files_below(directory.path()));
    assert_eq!(run_migration(&config(&database, local.clone()), OldBlobPolicy::Keep, "/a/").await.0, 0);
    assert_eq!(counts().await, (3, 2), "only what begins so has moved");
    assert_eq!(run_migration(&config(&database, local.clone()), OldBlobPolicy::Keep, "").await.0, 0);
    assert_eq!(counts().await, (3, 3));
    assert_eq!(run_migration(&config(&database, postgres.clone()), OldBlobPolicy::Keep, "/b").await.0, 0);
    assert_eq!(counts().await, (4, 3));
    // Replacing or deleting a file removes its current blob, but not those that migrations kept.
    blobstore.put("/a/1", "new", &[]).await;
    blobstore.delete("/b").await;
    assert_eq!(counts().await, (4, 2));
    run_cleanup(&config(&database, local)).await;
    assert_eq!(counts().await, (1, 1));
    assert_eq!((blobstore.get("/a/1").await.text(), blobstore.get("/a/2").await.text()), ("new", "/a/2"));
}

#[tokio::test]
async fn a_file_keeps_its_etag_when_it_is_migrated() {
    let (database, directory) = (Database::empty().await, tempfile::tempdir().unwrap());
    let blobstore = Blobstore::start_with(database.clone(), settings(directory.path(), "local")).await;
    blobstore.put("/f", "0123456789", &[]).await;
    let tag = blobstore.head("/f").await.header("etag").to_owned();
    for to in ["postgres", "local", "postgres"] {
        assert_eq!(
            run_migration(&config(&database, settings(directory.path(), to)), OldBlobPolicy::Remove, "").await.0,
            0
        );
        let response = blobstore.get_with("/f", &[("if-match", &tag)]).await;
        assert_eq!((response.text(), response.header("etag")), ("0123456789", &*tag), "{to}");
    }
    blobstore.put("/f", "!", &[("blobstore-offset", "10")]).await;
    assert_eq!(blobstore.head("/f").await.header("etag"), etag(b"0123456789!"), "a new content in the database");
}

#[tokio::test]
async fn a_damaged_blob_is_reported_and_not_migrated() {
    let (database, directory) = (Database::empty().await, tempfile::tempdir().unwrap());
    let blobstore = Blobstore::start_with(database.clone(), settings(directory.path(), "local")).await;
    blobstore.put("/damaged", "0123456789", &[]).await;
    let shard = std::fs::read_dir(directory.path()).unwrap().next().unwrap().unwrap().path();
    let content = std::fs::read_dir(shard).unwrap().next().unwrap().unwrap().path();
    std::fs::write(&content, "01234x6789").unwrap();
    blobstore.put("/sound", "sound", &[]).await;
    let (errors, lines) =
        run_migration(&config(&database, settings(directory.path(), "postgres")), OldBlobPolicy::Remove, "").await;
    assert_eq!(errors, 1);
    let error = "Error moving /damaged: the content of /damaged is not what was recorded";
    assert!(lines.iter().any(|line| line == error), "{lines:?}");
    assert_eq!((blobstore.get("/sound").await.text(), files_below(directory.path())), ("sound", 1));
    assert_eq!((blobstore.get("/damaged").await.text(), blobstore.contents().await), ("01234x6789", 1));
}

#[tokio::test]
async fn contents_that_could_not_be_removed_are_removed_later() {
    let (database, directory) = (Database::empty().await, tempfile::tempdir().unwrap());
    let blobstore = Blobstore::start_with(database.clone(), settings(directory.path(), "local")).await;
    blobstore.put("/replaced", "old", &[]).await;
    blobstore.put("/deleted", "old", &[]).await;
    // An instance without the directory's settings.
    sqlx::query("DELETE FROM backends").execute(&mut database.connect().await).await.unwrap();
    let without = Blobstore::start_on(database.clone()).await;
    without.put("/replaced", "new", &[]).await;
    assert_eq!(without.delete("/deleted").await.status, 200);
    assert_eq!(files_below(directory.path()), 2);
    // An instance removes orphans at startup.
    let again = Blobstore::start_with(database, settings(directory.path(), "local")).await;
    let all_removed = || (files_below(directory.path()) == 0).then_some(());
    let deadline = tokio::time::Instant::now() + flynn_test_support::timeout::seconds(30);
    while all_removed().is_none() {
        assert!(tokio::time::Instant::now() < deadline, "they are not removed");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    assert_eq!(again.get("/replaced").await.text(), "new");
    let response = again.send(Method::PUT, "/replaced", &[("blobstore-offset", "3")], Body::from("!")).await;
    assert_eq!((response.status, again.get("/replaced").await.text()), (200, "new!"));
}
