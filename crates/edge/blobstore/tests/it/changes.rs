//! The backend changes while there are files, as the production guide has people do it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flynn_blobstore::Settings;
use flynn_test_buckets::{Bucket, Language};
use flynn_test_postgres::Database;
use tokio::time::Instant;

use crate::buckets::{backend, each, settings, wait_for_objects};
use crate::faults::says_try_again;
use crate::rig::{Blobstore, random, variables};
use crate::wire::Wire;

/// With nothing but the settings of one backend, and files that move soon.
fn moving(settings: Settings) -> Settings {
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
    let files: Vec<_> = (0..12)
        .map(|number| (format!("/f/{number}"), Bytes::from(random([1, 300_000, 9_000_000][number % 3]))))
        .collect();
    let files = Arc::new(files);
    let mut old = Blobstore::start_with(database.clone(), moving(variables(&[]))).await;
    for (path, content) in files.iter() {
        old.put(path, content.clone(), &[]).await;
    }
    let order = [Some(0), Some(1), Some(2), None].map(|index| index.map(|index: usize| &buckets[index]));
    for bucket in order {
        let name = bucket.map_or("postgres".to_owned(), backend);
        // Nothing tells of the backend before.
        let told = bucket.map_or_else(|| variables(&[]), |bucket| settings(bucket, bucket.port(), &name));
        let new = Blobstore::start_with(database.clone(), moving(told)).await;
        new.put(&format!("/new/{name}"), name.clone(), &[]).await;
        // The instance of the release before goes on until the new ones serve.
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
    // An hour later, nobody needs the keys any more.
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
    let make = |test| tokio::task::spawn_blocking(move || Bucket::make(Language::S3, test));
    let (first, second) = (make("first").await.unwrap(), make("second").await.unwrap());
    let start = async |bucket: &Bucket| {
        Blobstore::start_with(database.clone(), moving(settings(bucket, bucket.port(), "s3"))).await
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
    // And back, while the first bucket still has objects that nobody needs.
    let back = start(&first).await;
    wait_until_moved(&database, "s3").await;
    assert_eq!((back.read("/f").await.text(), back.read("/g").await.text()), ("x", "y"));
}

#[tokio::test]
async fn a_change_that_would_leave_files_in_a_lost_folder_is_refused() {
    let (database, folder) = (Database::empty().await, tempfile::tempdir().unwrap());
    let told = |path: &Path| variables(&[("BACKEND", "local"), ("LOCAL_PATH", path.to_str().unwrap())]);
    let (here, away) = (folder.path().join("here"), folder.path().join("away"));
    Blobstore::start_with(database.clone(), told(&here)).await.put("/f", "x", &[]).await;
    std::fs::rename(&here, &away).unwrap();
    let ended = Blobstore::start_on(database.clone()).await.ended().await;
    assert!(ended.starts_with(&format!("files are in the folder {} of the backend local", here.display())), "{ended}");
    // A restart is no change: what can be served, is.
    let restarted = Blobstore::start_with(database.clone(), told(&here)).await;
    assert_eq!((restarted.head("/f").await.status, restarted.get("/f").await.status), (200, 500));
    std::fs::remove_dir_all(&here).unwrap();
    std::fs::rename(&away, &here).unwrap();
    assert_eq!(Blobstore::start_on(database).await.get("/f").await.text(), "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_another_address_has_the_same_files() {
    for bucket in each("address").await {
        let (database, name) = (Database::empty().await, backend(&bucket));
        let wire = Wire::to(bucket.port()).await;
        let before = Blobstore::start_with(database.clone(), settings(&bucket, wire.port(), &name)).await;
        before.put("/f", "x", &[]).await;
        drop((before, wire));
        let after = Blobstore::start_with(database.clone(), moving(settings(&bucket, bucket.port(), &name))).await;
        assert_eq!(after.follow("/f", &[]).await.text(), "x");
        assert_eq!(records(&database).await, [name]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_is_away_at_the_start_makes_only_its_files_unavailable() {
    for bucket in each("outage").await {
        let (database, name, wire) = (Database::empty().await, backend(&bucket), Wire::to(bucket.port()).await);
        let told = |default| settings(&bucket, wire.port(), default);
        let refused = || Blobstore::start_with(database.clone(), told(&name));
        wire.cut_and_refuse(u32::MAX);
        // Not needed yet.
        let blobstore = Blobstore::start_with(database.clone(), told("postgres")).await;
        blobstore.put("/database", "x", &[]).await;
        // A new default has to answer: who has set it is told so.
        let ended = refused().await.ended().await;
        assert!(ended.starts_with(&format!("use the bucket {} of the backend {name}: ", bucket.name)), "{ended}");
        wire.cut_and_refuse(0);
        Blobstore::start_with(database.clone(), told(&name)).await.put("/bucket", "y", &[]).await;
        wire.cut_and_refuse(u32::MAX);
        for default in [&*name, "postgres"] {
            let blobstore = Blobstore::start_with(database.clone(), told(default)).await;
            assert_eq!(blobstore.get("/database").await.text(), "x");
            let deadline = Instant::now() + flynn_test_support::timeout::seconds(30);
            let answer = loop {
                let answer = blobstore.get("/bucket").await;
                if answer.status != 302 {
                    break answer;
                }
                assert!(Instant::now() < deadline, "the outage is not noticed");
                tokio::time::sleep(Duration::from_millis(50)).await;
            };
            says_try_again(&answer);
            let reason = format!("the bucket {} of the backend {name} is unavailable: ", bucket.name);
            assert!(answer.text().contains(&reason), "{}", answer.text());
            wire.cut_and_refuse(0);
            assert_eq!(blobstore.follow("/bucket", &[]).await.text(), "y");
            wire.cut_and_refuse(u32::MAX);
        }
    }
}
