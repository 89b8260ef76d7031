//! A destination in each kind of store.

use flynn_archive::Key;
use flynn_backup::BackupFile;
use flynn_destination::{Bucket, names, streams};
use flynn_test_buckets::{Bucket as TestBucket, CloudProvider};
use flynn_types::backup::Destination;
use futures_util::{StreamExt as _, TryStreamExt as _};

fn open(bucket: &TestBucket, url: &str, key: String) -> Bucket {
    let var = |name: &str| match name {
        "AWS_ACCESS_KEY_ID" | "AZURE_STORAGE_ACCOUNT" => Some(bucket.keys().0.to_owned()),
        "AWS_SECRET_ACCESS_KEY" | "AZURE_STORAGE_KEY" | "GCS_CREDENTIALS" => Some(bucket.keys().1.to_owned()),
        _ => name.ends_with("_ENDPOINT").then(|| bucket.endpoint(bucket.port())),
    };
    Bucket::open(&Destination::from_vars(url, key.into(), var)).unwrap()
}

fn open_with_new_key(bucket: &TestBucket, scheme: &str) -> Bucket {
    let key = format!("# saved on Windows\r\n{}\r\n", Key::generate());
    open(bucket, &format!("{scheme}://{}/shop/", bucket.name), key)
}

async fn read(bucket: &Bucket, name: &str) -> std::io::Result<Vec<u8>> {
    Ok(bucket.read(name).await?.try_collect::<Vec<_>>().await?.concat())
}

#[tokio::test]
async fn each_store_keeps_only_whole_objects_that_only_their_key_opens() {
    let data = b"a secret of the app".repeat(460_000);
    for (provider, scheme) in CloudProvider::ALL.into_iter().zip(["s3", "gs", "az"]) {
        let store = TestBucket::create(provider, "destination");
        let bucket = open_with_new_key(&store, scheme);
        bucket.check().await.unwrap();

        let broken =
            streams::from_bytes("half").chain(futures_util::stream::iter([Err(std::io::Error::other("lost"))]));
        assert_eq!(bucket.write("broken", broken.boxed(), 0).await.unwrap_err().to_string(), "lost");
        assert_eq!(store.objects(), 0);
        bucket.delete("broken").await.unwrap();

        bucket.write(&names::archive("2-a"), streams::from_bytes(data.clone()), 0).await.unwrap();
        assert!(read(&bucket, &names::archive("2-a")).await.unwrap() == data);
        let refused = read(&open_with_new_key(&store, scheme), &names::archive("2-a")).await;
        assert_eq!(refused.unwrap_err().to_string(), "it was encrypted with another key");

        bucket.write(&names::proof("2-a"), streams::from_bytes(""), 0).await.unwrap();
        assert_eq!(bucket.good_backups().await.unwrap().pop().unwrap(), "2-a");
    }
}

/// Does what `flynn-host bootstrap --from-backup URL` does before its first step.
#[tokio::test]
async fn the_good_backup_of_4c84dd0_is_found_and_verified_with_only_its_key() {
    let samples = flynn_test_support::checkout::path("test/released/4c84dd0");
    let store = TestBucket::from_archive("bars", &samples.join("bucket.tar"));
    let key = std::fs::read_to_string(samples.join("backup-key.txt")).unwrap();
    let bucket = open(&store, "s3://bars/production", key);

    let id = bucket.good_backups().await.unwrap().pop().unwrap();
    let archive = read(&bucket, &names::archive(&id)).await.unwrap();
    let backup = BackupFile::receive(archive.as_slice(), None).unwrap();

    assert_eq!(id, "2026-12-29_050941-4e8167");
    assert_eq!(backup.env_of("controller").unwrap()["DEFAULT_ROUTE_DOMAIN"], "demo.localhost");
    let contents = backup.contents.unwrap();
    assert_eq!((contents.databases.len(), contents.volumes.len()), (3, 1));
}
