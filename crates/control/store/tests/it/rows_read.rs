//! Counts the rows that PostgreSQL reads for the commands about one app, in a cluster with many others.

use std::collections::BTreeMap;

use flynn_controller::Mode;
use flynn_test_controller::Controller;
use flynn_types::controller::{App, Release};
use serde_json::{Value, json};

/// Fewer than any table has for the other apps.
const MAX_ROWS_PER_TABLE: i64 = 1000;
const OTHER_APPS: &str = "
    CREATE TEMP TABLE others AS SELECT gen_random_uuid() AS id, 'other' || n AS name FROM generate_series(1, 2000) n;
    INSERT INTO apps (app_id, name, meta) SELECT id, name, '{}' FROM others;
    INSERT INTO artifacts (artifact_id, type, uri, manifest) SELECT id, 'flynn', name, '{}' FROM others;
    INSERT INTO releases (release_id, app_id, processes) SELECT id, id,
      format('{\"web\": {\"ports\": [{\"service\": {\"name\": \"%s\"}}]}}', name)::jsonb FROM others;
    UPDATE apps SET release_id = app_id;
    INSERT INTO release_artifacts (release_id, artifact_id, index) SELECT id, id, 0 FROM others;
    INSERT INTO formations (app_id, release_id, processes) SELECT id, id, '{}' FROM others;
    INSERT INTO http_routes (parent_ref, service, domain) SELECT 'controller/apps/' || id, name, name FROM others;
    INSERT INTO job_cache (cluster_id, app_id, release_id, state) SELECT name, id, id, 'up' FROM others;
    INSERT INTO events (app_id, object_type, object_id) SELECT id, 'app', id FROM others;
    ANALYZE";

#[tokio::test]
async fn commands_about_one_app_read_no_rows_of_the_others() {
    let database = Controller::database().await;
    sqlx::raw_sql(OTHER_APPS).execute(&mut database.connect().await).await.unwrap();
    let controller = Controller::start_in(database, Mode::Standalone, |_| {}).await;
    let app = controller.app("shop").await;

    // Background tasks read whole tables now and then, but not in every round.
    let mut fewest = BTreeMap::<String, i64>::new();
    let mut before = rows_read(&controller).await;
    for round in 0..4 {
        deploy_and_look(&controller, &app, round).await;
        let after = rows_read(&controller).await;
        for (table, rows) in &after {
            let fewest = fewest.entry(table.clone()).or_insert(i64::MAX);
            *fewest = (rows - before[table]).min(*fewest);
        }
        before = after;
    }

    assert!(fewest["apps"] > 0, "nothing was counted");
    fewest.retain(|_, rows| *rows > MAX_ROWS_PER_TABLE);
    assert_eq!(fewest, BTreeMap::new());
}

/// Sends the requests of a deployment with a new service, and of `flynn ps`, `release`, `route`, `volume` and `scale`.
async fn deploy_and_look(controller: &Controller, app: &App, round: usize) {
    let artifact = controller.artifact("http://blobstore.discoverd/shop.json").await;
    let web = json!({ "ports": [{ "port": 8080, "proto": "tcp", "service": { "name": format!("shop-{round}") } }] });
    let release = json!({ "app_id": app.id, "artifacts": [artifact.id], "processes": { "web": web } });
    let release: Release = controller.post("/releases", &release).await.json();
    controller.post("/apps/shop/deploy", &json!({ "id": release.id })).await.json::<Value>();

    for part in ["jobs", "release", "releases", "routes", "volumes", "formations", "deployments", "resources"] {
        controller.get(&format!("/apps/shop/{part}")).await.json::<Value>();
    }
    controller.get("/events?app_id=shop&count=10").await.json::<Value>();
}

/// Ends the controller's connections first, because a server process reports its counts at the latest when it exits.
async fn rows_read(controller: &Controller) -> BTreeMap<String, i64> {
    let mut sql = controller.database.connect().await;
    let end = "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
        WHERE datname = current_database() AND pid <> pg_backend_pid()";
    sqlx::query(end).execute(&mut sql).await.unwrap();

    let counts = "SELECT relname::text, seq_tup_read + coalesce(idx_tup_fetch, 0) FROM pg_stat_user_tables";
    sqlx::query_as(counts).fetch_all(&mut sql).await.unwrap().into_iter().collect()
}
