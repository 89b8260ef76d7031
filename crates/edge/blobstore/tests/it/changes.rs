//! The backend changes while there are files, as the production guide has people do it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flynn_blobstore::Settings;
use flynn_test_buckets::{Bucket, CloudProvider};
use flynn_test_postgres::Database;
use tokio::time::Instant;

use crate::buckets::{backend, each, settings, wait_for_objects};
use crate::faults::assert_retryable;
use crate::proxy::Proxy;
use crate::rig::{Blobstore, random, variables};

/// Shortens the migration interval.
fn with_fast_migration(settings: Settings) -> Settings {
    settings.with_move_interval(Duration::from_millis(100))
}

/// Waits until all files are in one backend.
async fn wait_until_moved(database: &Database, backend: &str) {
    let (mut connection, deadline) =
        (database.connect().await, Instant::now() + flynn_test_support::timeout::seconds(120));
    let elsewhere = "SELECT count(*) FROM files WHERE deleted_at IS NULL AND backend <> $1";
    loop {
        let left: i64 = sqlx::query_scalar(elsewhere).bind(backend).fetch_one(&mut connection).await.unwrap();
        if left == 0 {
            return;
        }
        assert!(Instant::now() < deadline, "{left} files are not in {backend}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_move_to_the_new_backend_by_themselves_and_are_always_readable() {
    let (database, buckets) = (Database::empty().await, each("changes-of").await);
    // The large files need several parts in a bucket.
    let sizes = [1, 300_000, 9_000_000, 1, 300_000, 1].repeat(2);
    let files: Vec<_> = sizes
        .into_iter()
        .enumerate()
        .map(|(number, size)| (format!("/f/{number}"), Bytes::from(random(size))))
        .collect();
    let files = Arc::new(files);
    let mut old = Blobstore::start_with(database.clone(), with_fast_migration(variables(&[]))).await;
    for (path, content) in files.iter() {
        old.put(path, content.clone(), &[]).await;
    }
    let order = [Some(0), Some(1), Some(2), None].map(|index| index.map(|index: usize| &buckets[index]));
    for bucket in order {
        let name = bucket.map_or("postgres".to_owned(), backend);
        // The settings do not mention the previous backend.
        let backends = bucket.map_or_else(|| variables(&[]), |bucket| settings(bucket, bucket.port(), &name));
        let new = Blobstore::start_with(database.clone(), with_fast_migration(backends)).await;
        new.put(&format!("/new/{name}"), name.clone(), &[]).await;
        // The previous release's instance runs until the new ones serve.
        assert_eq!(old.read(&format!("/new/{name}")).await.text(), name);
        drop(old);
        let (reader, files) = (&new, &files);
        let reading = async {
            loop {
                for (path, content) in files.iter() {
                    assert!(reader.read(path).await.body == content, "{path}");
                }
            }
        };
        tokio::select! {
            () = reading => {}
            () = wait_until_moved(&database, &name) => {}
        }
        for (path, content) in files.iter() {
            assert!(new.read(path).await.body == content, "{path}");
        }
        old = new;
    }
    assert_eq!(old.contents().await, 16, "all are back in the database");
    // Ten minutes later.
    let mut connection = database.connect().await;
    sqlx::query("UPDATE files SET deleted_at = now() WHERE deleted_at > now()").execute(&mut connection).await.unwrap();
    let _cleaning = Blobstore::start_with(database.clone(), variables(&[])).await;
    for bucket in &buckets {
        wait_for_objects(bucket, 0).await;
    }
    // An hour later, the credentials are no longer needed.
    assert_eq!(records(&database).await, ["azure", "gcs", "s3"]);
    sqlx::query("UPDATE backends SET updated_at = now() - interval '2 hours'").execute(&mut connection).await.unwrap();
    let _forgetting = Blobstore::start_with(database.clone(), variables(&[])).await;
    let deadline = Instant::now() + flynn_test_support::timeout::seconds(30);
    while !records(&database).await.is_empty() {
        assert!(Instant::now() < deadline, "the keys stay");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Backends whose settings the database has.
async fn records(database: &Database) -> Vec<String> {
    let names = sqlx::query_scalar("SELECT name FROM backends ORDER BY name");
    names.fetch_all(&mut database.connect().await).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn another_bucket_of_the_same_store_takes_over() {
    let database = Database::empty().await;
    let make = |test| flynn_tasks::blocking(move || Bucket::create(CloudProvider::S3, test));
    let (first, second) = (make("first").await.unwrap(), make("second").await.unwrap());
    let start = async |bucket: &Bucket| {
        Blobstore::start_with(database.clone(), with_fast_migration(settings(bucket, bucket.port(), "s3"))).await
    };
    let old = start(&first).await;
    old.put("/f", "x", &[]).await;
    let new = start(&second).await;
    new.put("/g", "y", &[]).await;
    assert_eq!((new.read("/f").await.text(), old.read("/g").await.text()), ("x", "y"));
    drop(old);
    wait_until_moved(&database, "s3-2").await;
    wait_for_objects(&second, 2).await;
    assert_eq!((new.read("/f").await.text(), new.read("/g").await.text()), ("x", "y"));
    drop(new);
    // And back, while the first bucket still has orphaned objects.
    let back = start(&first).await;
    wait_until_moved(&database, "s3").await;
    assert_eq!((back.read("/f").await.text(), back.read("/g").await.text()), ("x", "y"));
}

#[tokio::test]
async fn a_change_that_would_leave_files_in_a_lost_directory_is_refused() {
    let (database, directory) = (Database::empty().await, tempfile::tempdir().unwrap());
    let backends = |path: &Path| variables(&[("BACKEND", "local"), ("LOCAL_PATH", path.to_str().unwrap())]);
    let (original, renamed) = (directory.path().join("here"), directory.path().join("away"));
    Blobstore::start_with(database.clone(), backends(&original)).await.put("/f", "x", &[]).await;
    std::fs::rename(&original, &renamed).unwrap();
    let error = Blobstore::start_on(database.clone()).await.wait_for_failure().await;
    assert!(
        error.starts_with(&format!("files are in the folder {} of the backend local", original.display())),
        "{error}"
    );
    // A restart with unchanged settings succeeds and serves what it can.
    let restarted = Blobstore::start_with(database.clone(), backends(&original)).await;
    assert_eq!((restarted.head("/f").await.status, restarted.get("/f").await.status), (200, 500));
    std::fs::remove_dir_all(&original).unwrap();
    std::fs::rename(&renamed, &original).unwrap();
    assert_eq!(Blobstore::start_on(database).await.get("/f").await.text(), "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_another_address_has_the_same_files() {
    for bucket in each("address").await {
        let (database, name) = (Database::empty().await, backend(&bucket));
        let proxy = Proxy::to(bucket.port()).await;
        let before = Blobstore::start_with(database.clone(), settings(&bucket, proxy.port(), &name)).await;
        before.put("/f", "x", &[]).await;
        drop((before, proxy));
        let after =
            Blobstore::start_with(database.clone(), with_fast_migration(settings(&bucket, bucket.port(), &name))).await;
        assert_eq!(after.follow("/f", &[]).await.text(), "x");
        assert_eq!(records(&database).await, [name]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_is_unreachable_at_startup_affects_only_its_own_files() {
    for bucket in each("outage").await {
        let (database, name, proxy) = (Database::empty().await, backend(&bucket), Proxy::to(bucket.port()).await);
        let backends = |default| settings(&bucket, proxy.port(), default);
        let refused = || Blobstore::start_with(database.clone(), backends(&name));
        proxy.cut_and_refuse(u32::MAX);
        // Not needed yet.
        let blobstore = Blobstore::start_with(database.clone(), backends("postgres")).await;
        blobstore.put("/database", "x", &[]).await;
        // A new default backend must respond, or startup fails with the reason.
        let error = refused().await.wait_for_failure().await;
        assert!(error.starts_with(&format!("use the bucket {} of the backend {name}: ", bucket.name)), "{error}");
        proxy.cut_and_refuse(0);
        Blobstore::start_with(database.clone(), backends(&name)).await.put("/bucket", "y", &[]).await;
        proxy.cut_and_refuse(u32::MAX);
        for default in [&*name, "postgres"] {
            let blobstore = Blobstore::start_with(database.clone(), backends(default)).await;
            assert_eq!(blobstore.get("/database").await.text(), "x");
            let deadline = Instant::now() + flynn_test_support::timeout::seconds(30);
            let response = loop {
                let response = blobstore.get("/bucket").await;
                if response.status != 302 {
                    break response;
                }
                assert!(Instant::now() < deadline, "the outage is not noticed");
                tokio::time::sleep(Duration::from_millis(50)).await;
            };
            assert_retryable(&response);
            let reason = format!("the bucket {} of the backend {name} is unavailable: ", bucket.name);
            assert!(response.text().contains(&reason), "{}", response.text());
            proxy.cut_and_refuse(0);
            assert_eq!(blobstore.follow("/bucket", &[]).await.text(), "y");
            proxy.cut_and_refuse(u32::MAX);
        }
    }
}
