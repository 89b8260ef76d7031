//! Operators change where the blob store has its files, as the production guide says, while users deploy.

use std::net::SocketAddr;
use std::time::Duration;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User, forward_port};
use flynn_test_buckets::{Bucket, CloudProvider};

use crate::users_push_code::{Repository, assert_contains};

/// Timeout until all files are in another backend: they begin to move after a minute.
const MOVE_TIMEOUT: Duration = Duration::from_secs(240);

/// Returns the guide's settings for a bucket, plus the endpoint of the test server.
fn backend_settings(bucket: &Bucket, store: SocketAddr) -> String {
    let (name, (id, secret)) = (&bucket.name, bucket.keys());
    match bucket.provider {
        CloudProvider::S3 => format!(
            "BACKEND=s3 S3_BUCKET={name} S3_REGION=us-east-1 AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={secret} \
             S3_ENDPOINT=http://{store}"
        ),
        CloudProvider::Gcs => {
            format!("BACKEND=gcs GCS_BUCKET={name} GCS_CREDENTIALS='{secret}' GCS_ENDPOINT=http://{store}")
        }
        CloudProvider::Azure => format!(
            "BACKEND=azure AZURE_CONTAINER={name} AZURE_STORAGE_ACCOUNT={id} AZURE_STORAGE_KEY={secret} \
             AZURE_ENDPOINT=http://{store}/{id}"
        ),
    }
}

mod slow {
    use super::*;

    #[test]
    fn users_deploy_while_an_operator_changes_the_backend_of_the_blob_store() {
        let platform = Platform::up(ClusterOptions::default()).unwrap();
        let user = User::at(&platform).unwrap();
        let site = Repository::new(&platform, &user, "site");
        let deploy = |content: &str| {
            site.commit("index.html", &format!("{content}\n"));
            assert_contains(&site.run("git push flynn main"), &["Application deployed"]);
            platform.wait_for_response("site", content, CHANGE_TIMEOUT).unwrap();
        };
        site.run("flynn create site");
        deploy("on a volume");
        let buckets = CloudProvider::ALL.map(|provider| Bucket::create(provider, "guide"));
        let stores = buckets.each_ref().map(|bucket| forward_port(&platform.cluster.host(0), 0, bucket.port()));

        let wrong = backend_settings(&buckets[0], stores[0]).replace("guide-s3", "nowhere");
        let refused = site.refused(&format!("flynn -a blobstore env set {wrong}"));
        assert_contains(&refused, &["use the bucket nowhere of the backend s3: is it there", "NoSuchBucket"]);
        deploy("after a mistake");

        // The next change comes while files of the last one still move.
        for (bucket, store) in buckets.iter().zip(stores) {
            site.run(&format!("flynn -a blobstore env set {}", backend_settings(bucket, store)));
            assert!(
                site.run("git clone -q $(git remote get-url flynn) ../copy; ls ../copy; rm -r ../copy")
                    .contains("index")
            );
            deploy(&format!("in {:?}", bucket.provider));
            assert!(bucket.objects() > 0, "{bucket:?}");
        }
        site.run("flynn -a blobstore env set BACKEND=postgres");
        deploy("back");
        let count = "SELECT count(*) FROM files WHERE deleted_at IS NULL AND backend <> 'postgres'";
        wait_until(MOVE_TIMEOUT, "all files are in the database", || {
            let left = site.run(&format!("flynn -a blobstore pg psql -- -Atc \"{count}\""));
            if left.trim() == "0" { Ok(()) } else { Err(left) }
        })
        .unwrap();
        site.run("flynn -a site scale web=0; flynn -a site scale web=1");
        platform.wait_for_response("site", "back", CHANGE_TIMEOUT).unwrap();
    }
}
