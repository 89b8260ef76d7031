//! A lost cluster's backup is put together from the copies in its bucket, or in a host's folder.

use std::io::{ErrorKind, Read as _, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chrono::{DateTime, SubsecRound as _, TimeDelta, Utc};
use flynn_archive::Key;
use flynn_backup::BackupFile;
use flynn_backup::cluster::APPS;
use flynn_backup::complete::{CONTENTS, ITEMS, ListedItem, PLATFORM};
use flynn_destination::copies::ItemData;
use flynn_destination::log_index::Summary;
use flynn_destination::streams::{self, Chunks};
use flynn_destination::{ArchiveWriter, Bucket, host_folder, names};
use flynn_test_buckets::{Bucket as TestBucket, CloudProvider};
use flynn_types::backup::{Contents, Destination, SavedVolume};
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde_json::{Value, json};

fn open_at(endpoint: &str, url: &str, key: String) -> Bucket {
    let var = |name: &str| match name {
        "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("secret".to_owned()),
        _ => (name == "S3_ENDPOINT").then(|| endpoint.to_owned()),
    };
    Bucket::open(&Destination::from_vars(url, key.into(), var)).unwrap()
}

fn open(store: &TestBucket, key: String) -> Bucket {
    open_at(&store.endpoint(store.port()), &format!("s3://{}/shop", store.name), key)
}

/// Returns the archive of a stored backup that lists these items.
fn platform(items: &[&str]) -> Chunks {
    let listed =
        |id: &&str| ListedItem { id: (*id).to_owned(), description: (*id).to_owned(), ..ListedItem::default() };
    let items: Vec<_> = items.iter().map(listed).collect();
    ArchiveWriter::stream(|writer| async move {
        writer.add(APPS, streams::from_bytes("{}")).await?;
        writer.add(PLATFORM, streams::from_bytes("dump")).await?;
        writer.add_json(ITEMS, &items).await?;
        writer.add_json(CONTENTS, &Contents::default()).await
    })
}

fn copy(item: &str, data: &str) -> Chunks {
    let volumes = vec![SavedVolume { id: item.to_owned(), ..SavedVolume::default() }];
    let contents = Contents { volumes, ..Contents::default() };
    ItemData { contents, data: streams::from_bytes(data.to_owned()) }.into_archive()
}

async fn bytes_of(archive: Chunks) -> std::io::Result<Vec<u8>> {
    Ok(archive.try_collect::<Vec<_>>().await?.concat())
}

/// Verifies a whole backup. Returns the data of each item, and what was left out.
async fn items_of(archive: Chunks) -> (Vec<String>, Vec<String>) {
    let backup = BackupFile::receive(bytes_of(archive).await.unwrap().as_slice(), None).unwrap();
    let contents = backup.contents.unwrap();

    let mut items = Vec::new();
    for volume in &contents.volumes {
        let mut text = format!("{} ", volume.id);
        backup.archive.member(&volume.member()).unwrap().read_to_string(&mut text).unwrap();
        items.push(text);
    }
    (items, contents.left_out)
}

#[tokio::test]
async fn each_item_comes_back_from_its_own_newest_usable_copy() {
    let store = TestBucket::create(CloudProvider::S3, "copies");
    let bucket = open(&store, Key::generate());
    for id in ["1-real", "2-real"] {
        bucket.write(&names::archive(id), platform(&["fine", "failed", "unproven", "never"]), 0).await.unwrap();
        bucket.write(&names::proof(id), streams::from_bytes(""), 0).await.unwrap();
    }
    for (item, ids) in
        [("fine", "1-real 2-real 3-real 4-rehearsal"), ("failed", "1-real"), ("unproven", "1-real 2-real")]
    {
        for id in ids.split(' ') {
            bucket.write(&names::copy(id, item), copy(item, id), 0).await.unwrap();
        }
    }
    bucket.write(&names::unproven_mark("2-real", "unproven"), streams::from_bytes(""), 0).await.unwrap();

    let (items, left_out) = items_of(bucket.whole_backup_before("2-real", None).await.unwrap().0).await;
    assert_eq!(items, ["fine 3-real", "failed 1-real", "unproven 1-real"]);
    assert!(left_out.contains(&"never, which has no copy".to_owned()), "{left_out:?}");

    let (items, left_out) = items_of(bucket.whole_backup("2-real").await.unwrap()).await;
    assert_eq!(items, ["fine 2-real", "failed 1-real", "unproven 2-real"]);
    assert!(left_out.contains(&"a good copy of unproven, so an unproven copy is used".to_owned()), "{left_out:?}");

    bucket.delete(&names::archive("2-real")).await.unwrap();
    assert_eq!(bucket.good_backups().await.unwrap(), ["1-real"]);
    assert!(bucket.has(&names::archive("1-real")).await.unwrap());
    assert!(!bucket.has(&names::archive("2-real")).await.unwrap());
    assert!(!bucket.has_other_key().await.unwrap());
    assert!(open(&store, Key::generate()).has_other_key().await.unwrap());
}

/// Returns the start of the next second, once that has come.
async fn next_second() -> DateTime<Utc> {
    let next = Utc::now().trunc_subsecs(0) + TimeDelta::seconds(1);
    tokio::time::sleep((next - Utc::now()).to_std().unwrap_or_default() + Duration::from_millis(20)).await;
    next
}

#[tokio::test]
async fn a_restore_to_a_time_takes_no_copy_that_a_long_backup_has_made_after_that_time() {
    let store = TestBucket::create(CloudProvider::S3, "times");
    let bucket = open(&store, Key::generate());
    let [old, long, interim] = ["2001-a", "2002-a", "2003-interim-a"];
    let save_platform = async |id: &str| {
        bucket.write(&names::archive(id), platform(&["quick", "slow", "new"]), 0).await.unwrap();
        bucket.write(&names::proof(id), streams::from_bytes(""), 0).await.unwrap();
    };
    let save = async |id: &str, item: &str| bucket.write(&names::copy(id, item), copy(item, id), 0).await.unwrap();

    save_platform(long).await;
    save(old, "slow").await;
    save(long, "quick").await;
    let time = Some(next_second().await);
    save(long, "slow").await;
    save(long, "new").await;
    save_platform(interim).await;

    assert_eq!(bucket.good_backups().await.unwrap(), [long], "an interim copy is no backup");
    assert_eq!(bucket.platform_before("a", None).await.unwrap().unwrap().id, interim);
    assert_eq!(bucket.platform_before("a", time).await.unwrap().unwrap().id, long);

    let (archive, times) = bucket.whole_backup_before(long, time).await.unwrap();
    let (items, left_out) = items_of(archive).await;
    assert_eq!(items, ["quick 2002-a", "slow 2001-a", "new 2002-a"]);
    assert!(left_out.is_empty(), "the times say which copies are used: {left_out:?}");
    let times = times.take();
    assert!(times["slow"] < time && times["new"] >= time, "{times:?}");
}

#[tokio::test]
async fn the_index_of_the_logs_has_the_newest_rows_up_to_a_missing_object() {
    let store = TestBucket::create(CloudProvider::S3, "index");
    let bucket = open(&store, Key::generate());
    // The rows whose ids begin with "base" are base copies.
    let write = async |generation: &str, number: usize, ids: &str| {
        let mut lines = String::new();
        for id in ids.split(' ') {
            for instance in ["db", "other"] {
                let row = json!({ "id": id, "instance": instance, "is_base": id.starts_with("base"), "at": number });
                lines += &format!("{row}\n");
            }
        }
        bucket.write_log_index(generation, number, &Summary::default(), streams::from_bytes(lines)).await.unwrap();
    };
    let read = async |writer: &str| {
        let rows = bucket.log_rows(writer, "db").await.unwrap();
        let rows = rows.iter().map(|row| serde_json::from_str::<Value>(row).unwrap());
        rows.map(|row| format!("{}@{}", row["id"].as_str().unwrap(), row["at"])).collect::<Vec<_>>().join(" ")
    };

    for generation in ["1-real", "2-real", "0-rehearsal", "4-rehearsal", "5-rehearsal"] {
        write(generation, 0, "unrelated").await;
    }
    write("3-real", 0, "base1 base2 one two").await;
    write("3-real", 1, "base1 two three").await;
    write("3-real", 3, "base1 five").await;
    bucket.prune_log_index("rehearsal").await.unwrap();

    assert_eq!(read("real").await, "base1@1 one@0 three@1 two@1");
    assert_eq!(read("unknown").await, "");
    assert!(bucket.read("log-index/0-rehearsal/0.gz.age").await.is_err());
    assert!(bucket.read("log-index/1-real/0.gz.age").await.is_ok(), "a cluster deletes only its own index");
}

#[tokio::test]
async fn after_a_rehearsal_with_one_backup_the_operator_has_to_choose_the_cluster() {
    let store = TestBucket::create(CloudProvider::S3, "rehearsal");
    let bucket = open(&store, Key::generate());
    for id in ["2030-06-30_030000-real", "2030-06-30_120000-rehearsal"] {
        bucket.write(&names::archive(id), platform(&[]), 0).await.unwrap();
        bucket.write(&names::proof(id), streams::from_bytes(""), 0).await.unwrap();
    }
    let archive_until = async |number: usize, time: &str| {
        let summary = json!({ "ranges": { "db": [{ "from": "2030-06-30T01:00:00Z", "to": time }] } });
        let summary: Summary = serde_json::from_value(summary).unwrap();
        let generation = "2030-06-30_010000.000000-real";
        bucket.write_log_index(generation, number, &summary, streams::from_bytes("")).await.unwrap();
    };

    // So far, the second cluster looks like the successor of a lost one.
    archive_until(0, "2030-06-30T11:00:00Z").await;
    assert_eq!(bucket.writer_at(None).await.unwrap(), "rehearsal");

    archive_until(1, "2030-06-30T13:00:00Z").await;
    assert!(bucket.writer_at(None).await.unwrap_err().to_string().contains("side by side"));
}

async fn store_on_host(backups: &Path, id: &str, archive: Chunks) {
    std::fs::create_dir(backups.join(id)).unwrap();
    std::fs::write(backups.join(id).join("cluster.tar"), bytes_of(archive).await.unwrap()).unwrap();
}

#[tokio::test]
async fn the_folder_of_a_host_is_a_whole_backup_but_its_first_file_is_not() {
    let (folder, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (file, copied) = (folder.path().join("2-a/cluster.tar"), elsewhere.path().join("saved.tar"));
    store_on_host(folder.path(), "2-a", platform(&["uploads"])).await;
    for id in ["1-a", "2-a", "3-a"] {
        store_on_host(folder.path(), &names::on_host(id, "uploads"), copy("uploads", id)).await;
    }

    assert_eq!(items_of(host_folder::whole_backup(&file).unwrap().unwrap()).await.0, ["uploads 2-a"]);

    std::fs::copy(&file, &copied).unwrap();
    assert!(host_folder::whole_backup(&copied).is_err());
    assert!(BackupFile::open(&copied, None).unwrap_err().to_string().starts_with("this file has only the platform"));
}

#[tokio::test]
async fn the_folder_of_a_host_has_the_last_copy_of_a_database_that_was_lost_before_the_backup() {
    let folder = tempfile::tempdir().unwrap();
    store_on_host(folder.path(), "3-a", platform(&[])).await;
    for id in ["1-a", "2-a"] {
        store_on_host(folder.path(), &names::on_host(id, "lost"), copy("lost", id)).await;
    }

    let file = folder.path().join("3-a/cluster.tar");
    let (_, copy) = host_folder::open_copy(&file, "lost").await.unwrap().unwrap();

    assert_eq!(bytes_of(copy.data).await.unwrap(), b"2-a");
    assert!(host_folder::open_copy(&file, "unknown").await.unwrap().is_none());
}

#[tokio::test]
async fn a_changed_copy_is_noticed() {
    let mut bytes = bytes_of(copy("uploads", "the files")).await.unwrap();
    let at = bytes.windows(9).position(|window| window == b"the files").unwrap();
    bytes[at] ^= 1;

    let copy = ItemData::from_archive(streams::from_bytes(bytes)).await.unwrap();
    let err = bytes_of(copy.data).await.unwrap_err();
    assert!(streams::is_damage(&err) && err.to_string().contains("cannot be read back"), "{err:?}");
}

#[tokio::test]
async fn a_download_that_breaks_off_is_not_taken_for_a_damaged_copy() {
    let key: Key = Key::generate().parse().unwrap();
    let mut encrypting = key.recipients().encrypt(Vec::new()).unwrap();
    encrypting.write_all(&bytes_of(copy("uploads", "the files")).await.unwrap()).unwrap();
    let stored = encrypting.finish().unwrap();

    let read = async |download: Chunks| {
        let key = key.clone();
        let plain = streams::transform(download, move |input, output| {
            std::io::copy(&mut key.decrypt(input)?, output).map(drop)
        });
        bytes_of(ItemData::from_archive(plain).await?.data).await
    };

    // One length ends in the header of age, and the other in the data.
    for length in [30, stored.len() - 30] {
        let start = || streams::from_bytes(stored[..length].to_vec());
        assert!(streams::is_damage(&read(start()).await.unwrap_err()), "{length}");

        let reset =
            streams::from_body(futures_util::stream::iter([Err(std::io::Error::from(ErrorKind::UnexpectedEof))]));
        assert!(!streams::is_damage(&read(start().chain(reset).boxed()).await.unwrap_err()), "{length}");
    }
}

#[tokio::test]
async fn an_operator_who_mistypes_the_bucket_learns_that_it_does_not_exist() {
    let store = TestBucket::create(CloudProvider::ALL[0], "mistyped");
    let bucket = open_at(&store.endpoint(store.port()), "s3://absent/shop", Key::generate());

    let message = bucket.check().await.unwrap_err().to_string();
    assert!(message.starts_with("the destination failed: the bucket does not exist (NoSuchBucket"), "{message}");
    assert!(!message.contains('<'), "{message}");
}

/// Returns why the check of a destination at this endpoint fails.
async fn refusal_of_endpoint(endpoint: &str) -> String {
    let bucket = open_at(endpoint, "s3://backups/shop", Key::generate());
    bucket.check().await.unwrap_err().to_string()
}

#[tokio::test]
async fn an_operator_whose_endpoint_cannot_work_learns_what_to_change() {
    // Like `rclone serve s3`, this store answers a request for a range with the status 200.
    let headers = [("etag", "\"1\""), ("last-modified", "Fri, 01 Jan 2021 00:00:00 GMT")];
    let store = axum::Router::new().fallback(async move |_upload: bytes::Bytes| (headers, "an object"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, store).into_future());

    let message = refusal_of_endpoint(&format!("http://{address}")).await;
    assert!(message.contains("the store cannot send parts of an object"), "{message}");

    // An endpoint without a scheme is reached by HTTPS.
    let message = refusal_of_endpoint(&address.to_string()).await;
    assert!(message.contains("the endpoint does not speak TLS"), "{message}");
}

#[tokio::test]
async fn tar_gets_the_data_out_of_a_large_copy() {
    let (folder, data) = (tempfile::tempdir().unwrap(), "0123456".repeat(500_000));
    store_on_host(folder.path(), "copy", copy("uploads", &data)).await;

    let mut tar = Command::new("tar");
    tar.args(["-xO", "--exclude", "*.json*", "--exclude", "*.sha256", "-f"])
        .arg(folder.path().join("copy/cluster.tar"));
    assert!(tar.output().unwrap().stdout == data.as_bytes());
}
