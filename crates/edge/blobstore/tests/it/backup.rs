//! Backups of a cluster hold the files that are on volumes, and a restored cluster has them.

use std::path::Path;

use flynn_blobstore::{BackupError, dump_with_files};
use flynn_test_postgres::{Database, DedicatedServer, Limits};
use sqlx::raw_sql;
use tokio::process::Command;

use crate::moves::run_migration;
use crate::rig::{Blobstore, config, files_below, in_directory, random};

/// Creates a database and its owner, as the database provider does for an app.
async fn database(server: &DedicatedServer) -> Database {
    let mut connection = Database::at(server.options()).connect().await;
    raw_sql("CREATE ROLE store LOGIN").execute(&mut connection).await.unwrap();
    raw_sql("CREATE DATABASE files OWNER store").execute(&mut connection).await.unwrap();
    Database::at(server.options().username("store").database("files"))
}

/// Returns a command whose PostgreSQL client connects to this server.
fn program(server: &DedicatedServer, words: &[&str]) -> Command {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).env("PGHOST", server.socket().parent().unwrap()).env("PGUSER", "flynn");
    command.env("PGDATABASE", "postgres");
    command
}

async fn run_backup(server: &DedicatedServer, script: &str) -> (Result<(), BackupError>, Vec<u8>) {
    let (files, mut dump) = (server.options().database("files"), Vec::new());
    let result =
        dump_with_files(program(server, &["sh", "-ec", script]), Some(&files), async |_| Ok(()), &mut dump).await;
    (result, dump)
}

async fn wait_for_file(path: &Path) {
    let deadline = tokio::time::Instant::now() + flynn_test_support::timeout::seconds(60);
    while !path.exists() {
        assert!(tokio::time::Instant::now() < deadline, "{} does not come", path.display());
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_has_all_files_of_the_moment_of_its_dump() {
    let [old, new] = [DedicatedServer::start(Limits::default()).await, DedicatedServer::start(Limits::default()).await];
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [first, second, third] = directories.each_ref().map(|directory| directory.path());
    let store = database(&old).await;
    let one = Blobstore::start_with(store.clone(), in_directory("volumes", first)).await;
    let two = Blobstore::start_with(store.clone(), in_directory("volumes", second)).await;
    two.get("/.well-known/status").await;
    let files =
        [("/large", random(2_000_000)), ("/empty", vec![]), ("/deleted", random(10)), ("/replaced", random(20))];
    for (path, content) in &files {
        one.put(path, content.clone(), &[("content-type", "a/b")]).await;
    }
    let tag = one.head("/large").await.header("etag").to_owned();
    // Files change after `pg_dumpall` has finished and before the blobs are added.
    let script = format!(
        "pg_dumpall --clean --if-exists; touch {0}/dumped; while [ ! -e {0}/go ]; do sleep 0.05; done",
        third.display()
    );
    let change = async {
        wait_for_file(&third.join("dumped")).await;
        one.delete("/deleted").await;
        two.put("/replaced", "later", &[]).await;
        two.put("/later", "later", &[]).await;
        std::fs::write(third.join("go"), "").unwrap();
    };
    let ((result, dump), ()) = tokio::join!(run_backup(&old, &script), change);
    result.unwrap();
    let text = String::from_utf8_lossy(&dump);
    assert!(text.ends_with("\n-- PostgreSQL database cluster dump complete\n--\n\n") && !text.contains("'later'"));
    // Nothing is kept for the backup any more: four files, two copies each.
    let deadline = tokio::time::Instant::now() + flynn_test_support::timeout::seconds(60);
    while [first, second].iter().any(|directory| files_below(&directory.join("contents")) != 4) {
        assert!(tokio::time::Instant::now() < deadline, "what was deleted meanwhile stays");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }

    std::fs::write(third.join("dump"), dump).unwrap();
    let load = program(&new, &["psql", "-qo", "/dev/null", "-f", third.join("dump").to_str().unwrap()]).output().await;
    let stderr = String::from_utf8(load.unwrap().stderr).unwrap();
    let expected = ["current user cannot be dropped", "already exists", "currently open database"];
    let wrong: Vec<_> = stderr.lines().filter(|line| line.contains("ERROR")).collect();
    assert!(wrong.iter().all(|line| expected.iter().any(|text| line.contains(text))), "{wrong:#?}");
    let restored = Database::at(new.options().username("store").database("files"));
    let settings = in_directory("volumes", &third.join("volume"));
    let blobstore = Blobstore::start_with(restored.clone(), settings.clone()).await;
    let has_all = async || {
        for (path, content) in &files {
            let response = blobstore.get(path).await;
            assert!(
                response.body == *content && response.header("content-type") == "a/b",
                "{path} {}",
                response.status
            );
        }
        assert_eq!((blobstore.head("/large").await.header("etag"), blobstore.get("/later").await.status), (&*tag, 404));
    };
    has_all().await;
    assert_eq!(run_migration(&config(&restored, settings), flynn_blobstore::OldBlobPolicy::Remove, "").await.0, 0);
    has_all().await;
    assert_eq!(files_below(&third.join("volume/contents")), 4, "they are on the volumes of the new cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_lacks_a_file_fails() {
    let server = DedicatedServer::start(Limits::default()).await;
    let (store, directory) = (database(&server).await, tempfile::tempdir().unwrap());
    let blobstore = Blobstore::start_with(store, in_directory("volumes", directory.path())).await;
    blobstore.put("/f", "0123456789", &[]).await;
    let contents = directory.path().join("contents");
    let shard = std::fs::read_dir(&contents).unwrap().next().unwrap().unwrap().path();
    let content = std::fs::read_dir(shard).unwrap().next().unwrap().unwrap().path();
    let whole = |dump: &[u8]| dump.ends_with(b"dump complete\n--\n\n");
    let (result, dump) = run_backup(&server, "pg_dumpall --clean --if-exists").await;
    assert!(result.is_ok() && whole(&dump));
    let (result, dump) = run_backup(&server, "pg_dumpall --clean --if-exists; exit 3").await;
    assert!(matches!(result, Err(BackupError::Failed(status)) if status.code() == Some(3)) && !whole(&dump));
    std::fs::write(&content, "01234x6789").unwrap();
    let (result, dump) = run_backup(&server, "pg_dumpall --clean --if-exists").await;
    assert!(matches!(result, Err(BackupError::Content { .. })) && !whole(&dump), "a damaged file: {result:?}");
    std::fs::remove_file(content).unwrap();
    let (result, dump) = run_backup(&server, "pg_dumpall --clean --if-exists").await;
    assert!(matches!(result, Err(BackupError::Content { .. })) && !whole(&dump), "a missing file: {result:?}");
}
