//! A cluster that was bootstrapped from a backup shares its bucket with the cluster of that backup.

use flynn_blobstore::{adopt, clean_up};
use flynn_test_buckets::{Bucket, CloudProvider};
use flynn_test_postgres::Database;
use tokio_util::sync::CancellationToken;

use crate::buckets::{self, wait_for_objects};
use crate::rig::{Blobstore, config};

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_removes_only_its_own_blobs_until_an_operator_adopts_the_others() {
    let bucket = flynn_tasks::blocking(|| Bucket::create(CloudProvider::S3, "inherited")).await.unwrap();
    let settings = buckets::settings(&bucket, bucket.port(), "s3");
    let blobstore = Blobstore::start_with(Database::empty().await, settings.clone()).await;
    let (config, shutdown) = (config(&blobstore.database, settings), CancellationToken::new());
    for name in ["/deleted", "/replaced", "/used"] {
        blobstore.put(name, "old", &[]).await;
    }
    let inherit = sqlx::query("INSERT INTO inherited_blobs SELECT external_id FROM files");
    inherit.execute(&mut blobstore.database.connect().await).await.unwrap();

    blobstore.delete("/deleted").await;
    blobstore.put("/replaced", "first", &[]).await;
    blobstore.put("/replaced", "second", &[]).await;
    assert_eq!(clean_up(&config, 1, &|_: &str| {}, &shutdown).await.unwrap(), Some(0));

    assert_eq!(bucket.objects(), 4);
    assert_eq!(blobstore.get("/deleted").await.status, 404);

    assert_eq!(adopt(&config, &shutdown).await.unwrap(), Some(3));
    clean_up(&config, 1, &|_: &str| {}, &shutdown).await.unwrap();
    wait_for_objects(&bucket, 2).await;
    assert_eq!(blobstore.read("/used").await.text(), "old");
}
