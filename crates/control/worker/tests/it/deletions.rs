//! Deletion of apps and releases.

use std::sync::Arc;
use std::time::Duration;

use flynn_types::controller::{
    App, AppDeletionEvent, AppGarbageCollectionEvent, Event, Provider, Release, ReleaseDeletionEvent, Resource,
};
use flynn_types::image::Artifact;
use flynn_types::router::Route;
use http::Method;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::Barrier;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::{Cluster, Scheduler, data, start_blobstore, wait_until};

impl Cluster {
    /// A release with a slug in the blob store.
    async fn git_release(&self, app: &App, slug: &str) -> Release {
        self.built(app, &["runner", slug], json!({ "git": "true" })).await
    }

    /// Creates a release whose last image is the output of a build.
    async fn built(&self, app: &App, images: &[&str], meta: serde_json::Value) -> Release {
        let manifest = json!({ "_type": "application/vnd.flynn.image.manifest.v1+json" });
        let mut artifacts = Vec::new();
        for name in images {
            let uri = format!("{}/{name}.json", self.files);
            let meta = json!({ "blobstore": (*name != "runner").to_string() });
            let artifact = json!({ "type": "flynn", "uri": uri, "manifest": manifest, "meta": meta });
            artifacts.push(self.send::<Artifact>(Method::POST, "/artifacts", &artifact).await.id);
        }
        let release = json!({ "app_id": app.id, "artifacts": artifacts, "meta": meta,
            "processes": { "web": {} } });
        self.send(Method::POST, "/releases", &release).await
    }

    async fn events(&self, kind: &str) -> Vec<Event> {
        self.get(&format!("/events?object_types={kind}")).await
    }
}

#[tokio::test]
async fn deleting_an_app_deletes_its_objects_and_frees_its_name() {
    let cluster = Cluster::start().await;
    let scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let (app, release) = cluster.running("app", "one-by-one", &[("web", 2)]).await;
    let slug = cluster.git_release(&app, "slug").await;
    for domain in ["app.example.com", "a.example.com", "b.example.com"] {
        let route = json!({ "type": "http", "domain": domain, "service": "app-web" });
        let _: Route = cluster.send(Method::POST, "/apps/app/routes", &route).await;
    }
    let tcp = json!({ "type": "tcp", "service": "app-web" });
    let _: Route = cluster.send(Method::POST, "/apps/app/routes", &tcp).await;
    cluster.http.send(Method::DELETE, "/apps/app?purge=true").await.expect("ordered");
    let event = wait_until("the app is gone", async || cluster.events("app_deletion").await.pop()).await;
    let AppDeletionEvent { app_deletion: Some(deleted), error } = data(&event) else { panic!("no data") };
    assert_eq!((error.as_str(), deleted.app_id.as_str(), &event.object_id), ("", &*app.id, &app.id));
    assert_eq!(deleted.deleted_routes.expect("routes").len(), 4);
    // Routers get an event for each route.
    assert_eq!(cluster.events("route_deletion").await.len(), 4);
    assert!(cluster.get::<Vec<Route>>("/routes").await.is_empty());
    let releases: Vec<_> = deleted.deleted_releases.expect("releases").into_iter().map(|release| release.id).collect();
    assert_eq!(releases, [slug.id, release.id]);
    assert_eq!(deleted.deleted_resources, None);
    let files = cluster.deleted.lock().unwrap().clone();
    let of_app = ["/repos/ID.tar", "/repos/ID", "/ID-cache.tgz", "/builds/ID"].map(|file| file.replace("ID", &app.id));
    for file in of_app.iter().map(String::as_str).chain(["/slug.json"]) {
        assert!(files.iter().any(|deleted| deleted == file), "{file} is not deleted: {files:?}");
    }
    wait_until("its jobs are down", async || (scheduler.count("down") == 2).then_some(())).await;
    let again: App = cluster.send(Method::POST, "/apps", &json!({ "name": "app" })).await;
    assert_ne!(again.id, app.id);
    wait_until("the queue is empty", async || cluster.queue().await.is_empty().then_some(())).await;
}

/// Attaches one database to all `users`, and purges `web` and `mailer` at once. Returns the databases that remain.
async fn purge_web_and_mailer(users: &[&str]) -> Vec<Resource> {
    // The stub is both the provider and the blob store. Files go after resources, so its barrier keeps either purge from
    // ending before the other has looked at the database.
    let barrier = Arc::new(Barrier::new(2));
    let router = axum::Router::new()
        .route("/databases", axum::routing::any(async || axum::Json(json!({ "id": "shared", "env": {} }))))
        .fallback(async move || _ = barrier.wait().await);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let mut cluster = Cluster::start().await;
    cluster.files = format!("http://{}", listener.local_addr().expect("an address"));
    let _stub = AbortOnDropHandle::new(tokio::spawn(async move { axum::serve(listener, router).await }));

    for name in users {
        cluster.app(name, "one-by-one").await;
    }
    let provider = json!({ "name": "pg", "url": format!("{}/databases", cluster.files) });
    let _: Provider = cluster.send(Method::POST, "/providers", &provider).await;
    let _: Resource = cluster.send(Method::POST, "/providers/pg/resources", &json!({ "apps": users })).await;

    for name in ["web", "mailer"] {
        cluster.http.send(Method::DELETE, &format!("/apps/{name}?purge=true")).await.expect("ordered");
    }
    let _worker = cluster.worker().await;
    wait_until("both are gone", async || (cluster.events("app_deletion").await.len() >= 2).then_some(())).await;
    for event in cluster.events("app_deletion").await {
        assert_eq!(data::<AppDeletionEvent>(&event).error, "");
    }
    cluster.get("/resources").await
}

#[tokio::test]
async fn purging_two_apps_at_once_deletes_their_shared_database() {
    assert_eq!(purge_web_and_mailer(&["web", "mailer"]).await, []);
}

#[tokio::test]
async fn purging_two_apps_at_once_keeps_a_database_that_a_third_app_uses() {
    assert_eq!(purge_web_and_mailer(&["web", "mailer", "reports"]).await.len(), 1);
}

#[tokio::test]
async fn the_files_of_a_deleted_app_stay_until_it_is_purged() {
    let cluster = Cluster::start().await;
    let _worker = cluster.worker().await;
    let app = cluster.app("app", "one-by-one").await;
    cluster.git_release(&app, "slug").await;

    cluster.http.send(Method::DELETE, "/apps/app").await.expect("ordered");
    wait_until("the app is gone", async || cluster.events("app_deletion").await.pop()).await;
    wait_until("the queue is empty", async || cluster.queue().await.is_empty().then_some(())).await;
    assert!(cluster.deleted.lock().unwrap().is_empty());

    cluster.http.send(Method::DELETE, &format!("/deleted/{}", app.id)).await.expect("ordered");
    let is_deleted = || cluster.deleted.lock().unwrap().iter().any(|file| file == "/slug.json");
    wait_until("its slug is deleted", async || is_deleted().then_some(())).await;
}

#[tokio::test]
async fn a_short_blob_store_outage_fails_no_deletion() {
    let mut cluster = Cluster::start().await;
    let address = format!("127.0.0.1:{}", flynn_test_support::port::reserve());
    cluster.files = format!("http://{address}");
    let _worker = cluster.worker().await;
    cluster.app("app", "one-by-one").await;
    cluster.http.send(Method::DELETE, "/apps/app?purge=true").await.expect("ordered");
    // The blob store is down for a second, as after a power cut. No event may appear meanwhile.
    let first_event = wait_until("an event is written", async || cluster.events("app_deletion").await.pop());
    assert!(tokio::time::timeout(Duration::from_secs(1), first_event).await.is_err());
    let _files = start_blobstore(&address, Arc::clone(&cluster.deleted)).await;
    let event = wait_until("the app is gone", async || cluster.events("app_deletion").await.pop()).await;
    assert_eq!(data::<AppDeletionEvent>(&event).error, "");
}

#[tokio::test]
async fn old_releases_are_deleted_with_their_unshared_files() {
    let cluster = Cluster::start().await;
    let _worker = cluster.worker().await;
    let meta = json!({ "name": "app", "meta": { "gc.max_inactive_slug_releases": "3" } });
    let app: App = cluster.send(Method::POST, "/apps", &meta).await;
    // A Dockerfile build has no stack image.
    let mut releases = vec![cluster.built(&app, &["a"], json!({ "slugrunner.stack": "container" })).await];
    for slug in ["b", "c", "d", "e", "b"] {
        releases.push(cluster.git_release(&app, slug).await);
    }
    // The newest runs, with the slug of the second.
    let path = format!("/apps/app/formations/{}", releases[5].id);
    let _: serde_json::Value = cluster.send(Method::PUT, &path, &json!({ "processes": { "web": 1 } })).await;
    cluster.http.send(Method::POST, "/apps/app/gc").await.expect("ordered");
    let event = wait_until("it is collected", async || cluster.events("app_garbage_collection").await.pop()).await;
    let AppGarbageCollectionEvent { app_garbage_collection: Some(collected), error } = data(&event) else {
        panic!("no data")
    };
    assert_eq!(
        (error.as_str(), collected.deleted_releases),
        ("", Some(vec![releases[1].id.clone(), releases[0].id.clone()]))
    );
    let events = wait_until("both are reported", async || {
        let events = cluster.events("release_deletion").await;
        (events.len() == 2).then_some(events)
    });
    let mut files = Vec::new();
    for event in events.await {
        let ReleaseDeletionEvent { release_deletion: Some(deleted), error } = data(&event) else { panic!("no data") };
        assert_eq!(error, "");
        files.extend(deleted.deleted_files.unwrap_or_default());
    }
    assert_eq!(files, [format!("{}/a.json", cluster.files)]);
    assert_eq!(*cluster.deleted.lock().unwrap(), ["/a.json"]);
}
