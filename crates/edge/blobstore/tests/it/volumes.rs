//! Blobs on the volumes of several hosts, of which any may fail.

use std::path::Path;

use axum::body::Body;
use flynn_test_postgres::Database;
use http::Method;
use tempfile::TempDir;

use crate::faults::upload;
use crate::rig::{Blobstore, files_below, in_directory, random};

/// An instance of the blob store and its volume. Outside of a cluster, each volume counts as a host.
struct Host {
    volume: TempDir,
    blobstore: Blobstore,
}

impl Host {
    async fn join(database: &Database) -> Self {
        let volume = tempfile::tempdir().unwrap();
        let blobstore = Self::start(database, volume.path()).await;
        Self { volume, blobstore }
    }

    async fn start(database: &Database, volume: &Path) -> Blobstore {
        let blobstore = Blobstore::start_with(database.clone(), in_directory("volumes", volume)).await;
        // The volume is registered once the instance responds.
        assert_eq!(blobstore.get("/.well-known/status").await.status, 200);
        blobstore
    }

    fn contents(&self) -> i64 {
        files_below(&self.volume.path().join("contents"))
    }
}

async fn cluster<const N: usize>() -> (Database, [Host; N]) {
    let database = Database::empty().await;
    let mut hosts = Vec::new();
    for _ in 0..N {
        hosts.push(Host::join(&database).await);
    }
    (database, hosts.try_into().unwrap_or_else(|_| unreachable!()))
}

/// Waits until all of these hosts have this many blobs.
async fn wait_for_contents(hosts: &[&Host], count: i64) {
    let deadline = tokio::time::Instant::now() + flynn_test_support::timeout::seconds(60);
    while hosts.iter().any(|host| host.contents() != count) {
        let counts: Vec<_> = hosts.iter().map(|host| host.contents()).collect();
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting for {count} contents: {counts:?}");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledged_file_is_on_two_hosts_and_served_by_all() {
    let (_, hosts) = cluster::<3>().await;
    let content = random(3_000_000);
    hosts[0].blobstore.put("/f", content.clone(), &[("content-type", "a/b")]).await;
    let with_it = hosts.iter().filter(|host| host.contents() == 1).count();
    assert_eq!(with_it, 2, "on two disks when it is acknowledged");
    for Host { blobstore, .. } in &hosts {
        let response = blobstore.get("/f").await;
        assert!(response.body == content && response.header("content-type") == "a/b");
        let part = blobstore.get_with("/f", &[("range", "bytes=1000000-1000009,5-7")]).await;
        let has = |chunk: &[u8]| part.body.windows(chunk.len()).any(|window| window == chunk);
        assert!(part.status == 206 && has(&content[1_000_000..1_000_010]) && has(&content[5..8]));
    }
    hosts[2].blobstore.put("/copy", "", &[("blobstore-copy-from", "/f")]).await;
    hosts[1].blobstore.put("/f", "!", &[("blobstore-offset", "3000000")]).await;
    assert!(hosts[0].blobstore.get("/copy").await.body == content);
    assert_eq!(hosts[2].blobstore.get("/f").await.body.len(), 3_000_001);
    hosts[1].blobstore.delete("/f").await;
    hosts[1].blobstore.delete("/copy").await;
    wait_for_contents(&hosts.each_ref(), 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_one_host_is_copied_when_a_second_one_joins() {
    let (database, [first]) = cluster::<1>().await;
    let content = random(1_000_000);
    first.blobstore.put("/f", content.clone(), &[]).await;
    let second = Host::join(&database).await;
    wait_for_contents(&[&first, &second], 1).await;

    // The file is on the disk before its copy counts as whole.
    let mut connection = database.connect().await;
    flynn_test_support::wait::until("both copies are whole", flynn_test_support::timeout::seconds(60), async || {
        let whole = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM copies WHERE state = 'whole'");
        whole.fetch_one(&mut connection).await.unwrap() == 2
    })
    .await;

    drop(first);
    assert!(second.blobstore.get("/f").await.body == content);
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_a_lost_host_are_restored_elsewhere_and_removed_when_it_returns() {
    let (database, [first, second, third]) = cluster::<3>().await;
    let contents: Vec<_> = (0..20).map(|_| random(20_000)).collect();
    for (number, content) in contents.iter().enumerate() {
        first.blobstore.put(&format!("/{number}"), content.clone(), &[]).await;
    }
    assert_eq!(first.contents(), 20, "the host that takes an upload has it");
    let Host { volume, blobstore } = first;
    drop(blobstore);
    wait_for_contents(&[&second, &third], 20).await;
    for (number, content) in contents.iter().enumerate() {
        assert!(third.blobstore.get(&format!("/{number}")).await.body == *content);
    }
    // Until its replicas are forgotten, it would return with a third one, and any host might remove its own.
    let mut connection = database.connect().await;
    let deadline = tokio::time::Instant::now() + flynn_test_support::timeout::seconds(60);
    while sqlx::query_scalar::<_, i64>("SELECT count(*) FROM copies").fetch_one(&mut connection).await.unwrap() > 40 {
        assert!(tokio::time::Instant::now() < deadline, "the lost host's replicas are not forgotten");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    // It comes back at another address, with a file that was deleted meanwhile.
    second.blobstore.delete("/0").await;
    let blobstore = Host::start(&database, volume.path()).await;
    let first = Host { volume, blobstore };
    assert!(first.blobstore.get("/1").await.body == contents[1]);
    wait_for_contents(&[&second, &third], 19).await;
    wait_for_contents(&[&first], 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_stalls_after_its_heartbeat_does_not_count_itself_as_lost() {
    let (database, [host]) = cluster::<1>().await;
    let mut connection = database.connect().await;

    // Each heartbeat is older than `lost_after` by the time its instance looks for lost hosts.
    let stall = "CREATE TABLE updates (lost boolean);
        CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            NEW.seen_at = now() - interval '3 seconds';
            INSERT INTO updates VALUES (NEW.lost);
            RETURN NEW;
        END $$;
        CREATE TRIGGER stall BEFORE UPDATE ON volumes FOR EACH ROW EXECUTE FUNCTION stall()";
    sqlx::raw_sql(stall).execute(&mut connection).await.unwrap();

    // An instance looks for lost hosts only from its fifth heartbeat on.
    flynn_test_support::wait::until("seven heartbeats", flynn_test_support::timeout::seconds(60), async || {
        let updates = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM updates");
        updates.fetch_one(&mut connection).await.unwrap() >= 7
    })
    .await;

    let was_lost = sqlx::query_scalar::<_, bool>("SELECT bool_or(lost) FROM updates");
    assert!(!was_lost.fetch_one(&mut connection).await.unwrap());
    host.blobstore.put("/f", "new", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_are_refused_while_the_second_host_is_briefly_unreachable() {
    let (database, [first, second]) = cluster::<2>().await;
    first.blobstore.put("/f", "old", &[]).await;
    let Host { volume, blobstore } = second;
    let blobstore = {
        blobstore.stop().await;
        // One copy would be lost with its host.
        let response = first.blobstore.send(Method::PUT, "/f", &[], Body::from("new")).await;
        assert_eq!((response.status, response.header("retry-after")), (503, "1"));
        assert_eq!(first.blobstore.get("/f").await.text(), "old");
        Host::start(&database, volume.path()).await
    };
    let second = Host { volume, blobstore };
    first.blobstore.put("/f", "new", &[]).await;
    assert_eq!(second.blobstore.get("/f").await.text(), "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_outlasts_the_host_of_its_second_copy() {
    let (_, [first, second, third]) = cluster::<3>().await;
    let (sender, body) = upload();
    let put = first.blobstore.send(Method::PUT, "/f", &[], body);
    let content = random(8_000_000);
    let feed = async {
        for chunk in content[..4_000_000].chunks(500_000) {
            sender.send(Ok(chunk.to_vec().into())).await.unwrap();
        }
        // Stop the host that has the second copy.
        let mut left = None;
        for host in [second, third] {
            if host.contents() == 1 { drop(host) } else { left = Some(host) }
        }
        for chunk in content[4_000_000..].chunks(500_000) {
            sender.send(Ok(chunk.to_vec().into())).await.unwrap();
        }
        drop(sender);
        left.expect("one of them has no copy")
    };
    let (response, other) = tokio::join!(put, feed);
    assert_eq!(response.status, 200, "{response:?}");
    assert_eq!((first.contents(), other.contents()), (1, 1));
    assert!(other.blobstore.get("/f").await.body == content);
}
