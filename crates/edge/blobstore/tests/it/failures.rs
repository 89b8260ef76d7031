//! Clients that disconnect, race or are slow; database failures; restarts.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use flynn_test_postgres::Database;
use http::Method;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::faults::{assert_retryable, upload};
use crate::rig::{Blobstore, files_below, random, settings};

#[tokio::test]
async fn an_aborted_upload_leaves_the_old_content() {
    for blobstore in Blobstore::each().await {
        blobstore.put("/f", "old", &[]).await;
        for head in ["content-length: 5000000\r\n\r\n", "transfer-encoding: chunked\r\n\r\n4c4b40\r\n"] {
            let mut stream = TcpStream::connect(blobstore.address).await.unwrap();
            stream.write_all(format!("PUT /f HTTP/1.1\r\nhost: x\r\n{head}").as_bytes()).await.unwrap();
            stream.write_all(&random(2_000_000)).await.unwrap();
            drop(stream);
            let response = blobstore.get("/f").await;
            assert_eq!((response.text(), response.header("etag")), ("old", &*blobstore.etag(b"old")));
        }
        blobstore.put("/f", "new", &[]).await;
        assert_eq!(blobstore.get("/f").await.text(), "new");
        blobstore.wait_for_contents(1).await; // the aborted uploads left nothing
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_puts_leave_one_complete_blob() {
    for blobstore in Blobstore::each().await {
        let blobstore = Arc::new(blobstore);
        for _ in 0..5 {
            let contents: Vec<Bytes> = (0..8).map(|_| Bytes::from(random(400_000))).collect();
            let puts = contents.iter().map(|content| {
                let (blobstore, content) = (Arc::clone(&blobstore), content.clone());
                tokio::spawn(async move { blobstore.put("/same", content, &[]).await })
            });
            for put in futures_util::future::join_all(puts).await {
                put.unwrap();
            }
            let response = blobstore.get("/same").await;
            assert!(contents.contains(&response.body) && response.header("etag") == blobstore.etag(&response.body));
            assert_eq!(blobstore.contents().await, 1);
        }
    }
}

#[tokio::test]
async fn a_download_is_not_affected_by_later_changes() {
    for blobstore in Blobstore::each().await {
        let content = random(30_000_000);
        blobstore.put("/f", content.clone(), &[]).await;
        let mut stream = TcpStream::connect(blobstore.address).await.unwrap();
        stream.write_all(b"GET /f HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut first_bytes = [0; 1000];
        stream.read_exact(&mut first_bytes).await.unwrap();
        blobstore.put("/f", "new", &[]).await;
        blobstore.delete("/f").await;
        let mut rest = Vec::new();
        let reading = stream.read_to_end(&mut rest);
        tokio::time::timeout(flynn_test_support::timeout::seconds(60), reading).await.unwrap().unwrap();
        let response = [&first_bytes[..], &rest].concat();
        let body = response.windows(4).position(|window| window == b"\r\n\r\n").unwrap() + 4;
        assert!(response[body..] == content);
        assert_eq!(blobstore.get("/f").await.status, 404);
    }
}

#[tokio::test]
async fn a_database_that_fails_is_an_error_and_is_used_again_afterwards() {
    let blobstore = Blobstore::start_on(Database::empty().await).await;
    blobstore.put("/f", "x", &[]).await;
    blobstore.database.cut_connections().await;
    assert_eq!(blobstore.get("/f").await.text(), "x");
    // In the middle of an upload.
    let (sender, body) = upload();
    let upload = blobstore.send(Method::PUT, "/f", &[], body);
    let cut = async {
        for _ in 0..20 {
            if sender.send(Ok(random(100_000).into())).await.is_err() {
                break;
            }
        }
        let mut connection = blobstore.database.connect().await;
        let open_transactions = "SELECT count(*) FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid() AND xact_start IS NOT NULL";
        while sqlx::query_scalar::<_, i64>(open_transactions).fetch_one(&mut connection).await.unwrap() == 0 {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        blobstore.database.cut_connections().await;
        let _ = sender.send(Ok(random(600_000).into())).await; // refused when the server has already responded
        drop(sender);
    };
    let (response, ()) = tokio::join!(upload, cut);
    assert_retryable(&response);
    assert_eq!(blobstore.get("/f").await.text(), "x");
}

#[tokio::test]
async fn files_survive_a_restart() {
    for blobstore in Blobstore::each().await {
        let content = random(1_000_000);
        blobstore.put("/f", content.clone(), &[("content-type", "a/b")]).await;
        let blobstore = blobstore.restart().await;
        let response = blobstore.get("/f").await;
        assert!(response.body == content && response.header("content-type") == "a/b");
    }
}

#[tokio::test]
async fn two_may_start_at_once_on_an_empty_database() {
    let database = Database::empty().await;
    let both = tokio::join!(Blobstore::start_on(database.clone()), Blobstore::start_on(database));
    both.0.put("/f", "x", &[]).await;
    assert_eq!(both.1.get("/f").await.text(), "x");
}

/// A small file system, unmounted when dropped.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount() -> Self {
        use rustix::mount::{MountFlags, mount};
        let directory = tempfile::tempdir().unwrap();
        mount("tmpfs", directory.path(), "tmpfs", MountFlags::empty(), Some(c"size=4m")).unwrap();
        Self(directory)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(self.0.path(), rustix::mount::UnmountFlags::DETACH);
    }
}

#[tokio::test]
async fn a_full_disk_refuses_new_contents_and_keeps_the_old_ones() {
    let disk = SmallDisk::mount();
    let blobstore = Blobstore::start_in(disk.0.path()).await;
    blobstore.put("/f", "old", &[]).await;
    let large = Bytes::from(random(6_000_000));
    let response = blobstore.send(Method::PUT, "/f", &[], Body::from(large)).await;
    assert_eq!((response.status, response.text()), (500, "Internal Server Error"));
    assert_eq!(blobstore.get("/f").await.text(), "old");
    assert_eq!(files_below(disk.0.path()), 1, "what did not fit is gone");
    let fits = random(3_000_000);
    blobstore.put("/f", fits.clone(), &[]).await;
    assert!(blobstore.get("/f").await.body == fits);
}

#[tokio::test]
async fn contents_stay_readable_where_they_are_when_the_default_changes() {
    let (database, directory) = (Database::empty().await, tempfile::tempdir().unwrap());
    let before = Blobstore::start_with(database.clone(), settings(directory.path(), "local")).await;
    let after = Blobstore::start_with(database.clone(), settings(directory.path(), "postgres")).await;
    before.put("/local", "in the folder", &[]).await;
    after.put("/postgres", "in the database", &[]).await;
    for blobstore in [&before, &after] {
        assert_eq!(blobstore.get("/local").await.text(), "in the folder");
        assert_eq!(blobstore.get("/postgres").await.text(), "in the database");
    }
    before.put("/copy", "", &[("blobstore-copy-from", "/postgres")]).await;
    after.put("/local", "!", &[("blobstore-offset", "13")]).await;
    assert_eq!(before.get("/local").await.text(), "in the folder!");
    assert_eq!(files_below(directory.path()), 1, "a copy is where its source is");
    // Replaced across backends: the old blob is removed.
    after.put("/local", "moved", &[]).await;
    assert_eq!((before.get("/local").await.text(), files_below(directory.path())), ("moved", 0));
    // A process without the directory's settings finds them in the database.
    before.put("/only", "x", &[]).await;
    assert_eq!(Blobstore::start_on(database.clone()).await.get("/only").await.text(), "x");
    // Earlier versions have written nothing there.
    sqlx::query("DELETE FROM backends").execute(&mut database.connect().await).await.unwrap();
    let without = Blobstore::start_on(database).await;
    let response = without.get("/only").await;
    assert_eq!((without.head("/only").await.status, response.status), (200, 500));
    assert!(response.text().contains("give them to the blob store, as BACKEND_LOCAL=..."), "{response:?}");
    assert_eq!(without.delete("/only").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_appends_at_the_same_offset_succeeds() {
    for blobstore in Blobstore::each().await {
        blobstore.put("/f", "begin", &[]).await;
        let append = async |text: &'static str| {
            // Both requests look the file up before either finishes.
            let chunks = futures_util::stream::iter([
                Ok::<_, std::io::Error>(vec![b'.'; 300_000].into()),
                Ok(Bytes::from(text)),
            ]);
            blobstore.send(Method::PUT, "/f", &[("blobstore-offset", "5")], Body::from_stream(chunks)).await.status
        };
        let mut statuses = tokio::join!(append("one"), append("two"));
        if statuses.0 > statuses.1 {
            std::mem::swap(&mut statuses.0, &mut statuses.1);
        }
        assert_eq!(statuses, (200, 500));
        let response = blobstore.get("/f").await;
        assert_eq!((response.body.len(), response.header("etag")), (300_008, &*blobstore.etag(&response.body)));
        blobstore.wait_for_contents(1).await;
    }
}
