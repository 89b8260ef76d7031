//! A worker that somebody has taken over finds no way to the cluster's key.

use flynn_http::{Client, ClientError};
use flynn_types::controller::{App, Release};
use http::Method;
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, ConnectOptions as _};

use crate::cluster::{Cluster, KEY, Scheduler};

const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// Returns the app `controller`, and its release with the cluster's key.
async fn platform(cluster: &Cluster) -> (App, Release) {
    let app = json!({ "name": "controller", "meta": { "flynn-system-app": "true" } });
    let app: App = cluster.send(Method::POST, "/apps", &app).await;

    let mut release = cluster.release_body(&app, &["web"]).await;
    release["env"] = json!({ "AUTH_KEY": KEY });
    let release: Release = cluster.send(Method::POST, "/releases", &release).await;

    cluster.deploy(&app, &release).await;
    cluster.scale(&app, &release, &[("web", 1)]).await;
    (app, release)
}

async fn status(worker: &Client, method: Method, path: &str, body: &Value) -> Option<u16> {
    let response: Result<Value, ClientError> = worker.send_json(method, path, body).await;
    response.map_or_else(|err| err.status(), |_| Some(200))
}

#[tokio::test]
async fn a_worker_cannot_reach_the_clusters_key_through_the_api() {
    let cluster = Cluster::start().await;
    let _scheduler = Scheduler::start(&cluster);
    let (controller, release) = platform(&cluster).await;
    cluster.app("shop", "one-by-one").await;
    let worker = cluster.http_for_worker();

    let releases = worker.get_text("/apps/controller/releases").await.expect("a deletion lists the releases");
    assert!(releases.contains("AUTH_KEY") && !releases.contains(KEY), "{releases}");
    for path in ["/apps/controller/release", "/releases", "/events", "/routes", "/backup"] {
        assert_eq!(worker.get_text(path).await.expect_err(path).status(), Some(403), "{path}");
    }

    let scale = format!("/apps/shop/scale/{}", release.id);
    let print_key = json!({ "release": release.id, "release_env": true, "args": ["env"] });
    let privileges = json!({ "meta": { "flynn-system-app": "true", "flynn-cluster-access": "true" } });
    for (method, path, body, expected) in [
        (Method::POST, "/releases", json!({ "app_id": controller.id }), 403),
        (Method::POST, "/apps/controller/deploy", json!({ "id": release.id }), 403),
        (Method::POST, "/apps/shop/routes", json!({ "type": "http", "domain": "a.example", "service": "a" }), 403),
        (Method::POST, "/apps/shop", privileges, 403),
        (Method::POST, "/apps/controller/jobs", print_key.clone(), 409),
        (Method::PUT, "/apps/controller/release", json!({ "id": release.id }), 409),
        (Method::PUT, &scale, json!({ "state": "pending", "new_processes": { "web": 1 } }), 409),
    ] {
        assert_eq!(status(&worker, method, path, &body).await, Some(expected), "{path}");
    }

    // During a deployment, the worker may try a declared command, but only that of a database.
    let next = cluster.release(&controller, &["web"]).await;
    cluster.deploy(&controller, &next).await;
    let declared = json!({ "release": release.id, "args": ["run", "web"] });
    assert_eq!(status(&worker, Method::POST, "/apps/controller/jobs", &declared).await, Some(403));
    cluster.sql("UPDATE apps SET strategy = 'sirenia'").await;
    assert_eq!(status(&worker, Method::POST, "/apps/controller/jobs", &print_key).await, Some(403));

    assert_eq!(status(&cluster.http, Method::POST, "/worker-login", &Value::Null).await, Some(403));
}

#[tokio::test]
async fn a_worker_cannot_reach_the_clusters_key_through_the_database() {
    let cluster = Cluster::start().await;
    let _scheduler = Scheduler::start(&cluster);
    let (_, release) = platform(&cluster).await;
    cluster.app("shop", "one-by-one").await;

    let login = cluster.controller_for_worker().worker_login().await.expect("ask").expect("a login");
    assert!(!login.is_shared);
    let mut sql = cluster.database.options().username(&login.user).connect().await.expect("log in");

    for statement in [
        "TABLE former_keys",
        "TABLE tokens",
        "UPDATE users SET email = email",
        "UPDATE releases SET env = '{}'",
        "UPDATE apps SET meta = '{}'",
        &format!("UPDATE apps SET release_id = '{}' WHERE name = 'shop'", release.id),
        "UPDATE formations SET processes = '{\"web\": 2}'",
        "UPDATE deployments SET finished_at = NULL",
        "UPDATE deployments SET new_release_id = old_release_id",
        "INSERT INTO events (object_type, object_id, data) VALUES ('route', 'http/a', '{}')",
        "CREATE FUNCTION public.lower(uuid) RETURNS text LANGUAGE sql AS 'SELECT NULL::text'",
    ] {
        let err = sqlx::query(AssertSqlSafe(statement.to_owned())).execute(&mut sql).await.expect_err(statement);
        let code = err.as_database_error().and_then(|err| err.code());
        assert_eq!(code.as_deref(), Some(INSUFFICIENT_PRIVILEGE), "{statement}: {err}");
    }
}
