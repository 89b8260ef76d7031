//! The client of the other components.

use std::io;

use flynn_blobstore::{Config, Keys, Settings};
use flynn_blobstore_client::Blobstore as Client;
use flynn_test_postgres::Database;
use futures_util::{StreamExt as _, TryStreamExt as _};

use crate::rig::{Blobstore, config, random};

#[tokio::test]
async fn the_client_streams_files_both_ways_and_leaves_the_old_one_when_a_source_fails() {
    let database = Database::empty().await;
    let config = Config { keys: Keys::new("key"), ..config(&database, Settings::default()) };
    let server = Blobstore::start(config, database).await;
    let base = format!("http://{}", server.address);
    let client = Client::new(&base, Some("key,old"));
    let read = async |name| {
        let file = client.get(name).await.unwrap()?;
        let chunks: Vec<_> = file.bytes.try_collect().await.unwrap();
        Some(chunks.concat())
    };
    assert_eq!((read("/a/b c").await, client.version("/a/b c").await.unwrap()), (None, None));
    let content = random(3 << 20);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), &content).unwrap();
    client.put_file("/a/b c", file.path()).await.unwrap();
    client.put("/a/d", "small".into()).await.unwrap();
    assert_eq!(client.list("/a").await.unwrap(), ["/a/b c", "/a/d"]);
    let version = client.version("/a/b c").await.unwrap();
    let broken = [Ok("begin".into()), Err(io::Error::other("the disk is gone"))];
    let failed = client.put_stream("/a/b c", futures_util::stream::iter(broken).boxed()).await.unwrap_err();
    assert!(failed.to_string().contains("the disk is gone"), "{failed}");
    assert_eq!((read("/a/b c").await, client.version("/a/b c").await.unwrap()), (Some(content), version));
    let refused = Client::new(&base, None).put("/a/d", "x".into()).await.unwrap_err();
    assert_eq!(refused.status(), Some(401));
    client.delete("/a").await.unwrap();
    assert_eq!(read("/a/d").await, None);
}
