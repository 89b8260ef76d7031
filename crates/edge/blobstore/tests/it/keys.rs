//! Access control.

use axum::body::Body;
use flynn_blobstore::{Config, Keys, Settings};
use flynn_test_postgres::Database;
use http::Method;

use crate::rig::{Blobstore, config};

#[tokio::test]
async fn writing_and_listing_need_the_key_but_reading_does_not() {
    let database = Database::empty().await;
    let config = Config { keys: Keys::new("old,key"), ..config(&database, Settings::default()) };
    let blobstore = Blobstore::start(config, database).await;
    let key = [("authorization", "Basic OmtleQ==")];
    blobstore.put("/f", "x", &key).await;
    assert_eq!(blobstore.get("/f").await.text(), "x");
    for method in [Method::PUT, Method::DELETE] {
        for wrong in [&[][..], &[("authorization", "Basic Om90")]] {
            let response = blobstore.send(method.clone(), "/f", wrong, Body::from("y")).await;
            assert_eq!((response.status, response.text()), (401, "this needs the key of the blob store"));
            assert_eq!(response.header("www-authenticate"), "Basic realm=\"blobstore\"");
        }
    }
    assert_eq!((blobstore.get("/?dir=/").await.status, blobstore.get("/f").await.text()), (401, "x"));
    assert_eq!(blobstore.send(Method::DELETE, "/f", &key, Body::empty()).await.status, 200);
    assert_eq!(blobstore.get("/f").await.status, 404);
}
