//! Changes of the cluster's domain.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::controller::{App, DomainMigration, DomainMigrationEvent, Event, Release};
use flynn_types::router::Route;
use http::Method;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::cluster::{Cluster, Scheduler, data, wait_until};

const OLD: &str = "old.example";
const NEW: &str = "new.example";

/// Creates a running system app with these environment variables.
async fn system_app(cluster: &Cluster, name: &str, env: &Value) -> App {
    let app = json!({ "name": name, "meta": { "flynn-system-app": "true" } });
    let app: App = cluster.send(Method::POST, "/apps", &app).await;
    let bare = cluster.release(&app, &["web"]).await;
    let release = json!({ "app_id": app.id, "artifacts": bare.artifact_ids, "env": env, "processes": { "web": { "args": ["a"] } } });
    let release: Release = cluster.send(Method::POST, "/releases", &release).await;
    cluster.deploy(&app, &release).await;
    cluster.scale(&app, &release, &[("web", 1)]).await;
    app
}

async fn env(cluster: &Cluster, app: &str) -> BTreeMap<String, String> {
    cluster.get::<Release>(&format!("/apps/{app}/release")).await.env
}

async fn domains(cluster: &Cluster) -> BTreeSet<String> {
    cluster
        .get::<Vec<Route>>("/routes")
        .await
        .into_iter()
        .map(|route| format!("{}{}", route.domain, route.path))
        .collect()
}

async fn events(cluster: &Cluster, id: &str) -> Vec<DomainMigrationEvent> {
    let path = format!("/events?object_types=domain_migration&object_id={id}");
    let mut events: Vec<Event> = cluster.get(&path).await;
    events.reverse();
    events.iter().map(data).collect()
}

async fn wait_until_migrated(cluster: &Cluster, id: &str) -> DomainMigration {
    wait_until("the domain is changed", async || {
        let last = events(cluster, id).await.pop()?;
        assert_eq!(last.error, "");
        last.domain_migration.filter(|migration| migration.finished_at.is_some())
    })
    .await
}

/// Enqueues the reverse migration directly, because the test's controller still runs with the old domain.
async fn enqueue_reverse_migration(cluster: &Cluster) -> String {
    let id = Uuid::new_v4().to_string();
    let insert =
        format!("INSERT INTO domain_migrations (migration_id, old_domain, domain) VALUES ('{id}', '{NEW}', '{OLD}')");
    cluster.sql(&insert).await;
    cluster
        .sql(&format!(r#"INSERT INTO que_jobs (job_class, args) VALUES ('domain_migration', '{{"id":"{id}"}}')"#))
        .await;
    id
}

#[tokio::test]
async fn a_domain_is_changed_there_and_back_although_workers_are_killed() {
    let cluster = Cluster::start_with(|config| config.default_route_domain = OLD.into()).await;
    let scheduler = Scheduler::start(&cluster);
    let certificate = flynn_certificate::issue(&[OLD.to_owned()]).expect("a certificate");
    let controller = json!({ "DEFAULT_ROUTE_DOMAIN": OLD, "CA_CERT": certificate.ca_cert, "OTHER": "kept" });
    system_app(&cluster, "controller", &controller).await;
    system_app(&cluster, "router", &json!({ "TLSCERT": certificate.cert, "TLSKEY": certificate.key })).await;
    cluster.app("shop", "one-by-one").await;
    let own = json!({ "type": "http", "service": "own", "domain": format!("own.{OLD}"),
        "certificate": { "cert": certificate.cert, "key": certificate.key } });
    let _: Route = cluster.send(Method::POST, "/apps/shop/routes", &own).await;
    scheduler.hold();
    let order = json!({ "old_domain": OLD, "domain": NEW });
    let ordered: DomainMigration = cluster.send(Method::PUT, "/domain", &order).await;
    // Kill the worker repeatedly while it deploys the controller. Each app must get only one new release.
    for _ in 0..3 {
        let worker = cluster.worker().await;
        wait_until("the controller is deployed", async || {
            let releases: Vec<Release> = cluster.get("/apps/controller/releases").await;
            (releases.len() == 3).then_some(())
        })
        .await;
        worker.kill().await;
    }
    scheduler.allow(1000);
    let worker = cluster.worker().await;
    let migration = wait_until_migrated(&cluster, &ordered.id).await;
    let recorded = events(&cluster, &ordered.id).await;
    assert_eq!(recorded.len(), 2, "the begin and the end");
    let issued = migration.tls_cert.expect("one was made");
    assert_eq!(migration.old_tls_cert.expect("the router's").cert, certificate.cert);
    let controller = env(&cluster, "controller").await;
    assert_eq!((controller["DEFAULT_ROUTE_DOMAIN"].as_str(), &controller["CA_CERT"]), (NEW, &issued.ca_cert));
    assert_eq!(controller["OTHER"], "kept");
    let router = env(&cluster, "router").await;
    assert_eq!((&router["TLSCERT"], &router["TLSKEY"]), (&issued.cert, &issued.key));
    for app in ["controller", "router"] {
        assert_eq!(cluster.get::<Vec<Release>>(&format!("/apps/{app}/releases")).await.len(), 3, "{app}");
    }
    let expected = ["own.old.example/", "shop.old.example/", "own.new.example/", "shop.new.example/"];
    assert_eq!(domains(&cluster).await, expected.map(str::to_owned).into());
    let routes: Vec<Route> = cluster.get("/routes").await;
    let moved = routes.iter().find(|route| route.domain == "own.new.example").expect("made");
    assert_eq!(moved.certificate.as_ref().expect("with a certificate").cert.trim(), issued.cert.trim());
    // Migrating back creates no duplicate routes.
    let back = enqueue_reverse_migration(&cluster).await;
    let pinned = wait_until_migrated(&cluster, &back).await.tls_cert.expect("one was made");
    let routes: Vec<Route> = cluster.get("/routes").await;
    let former = routes.iter().find(|route| route.domain == "own.old.example").expect("kept");
    assert_eq!(former.certificate.as_ref().expect("with a certificate").cert.trim(), pinned.cert.trim());
    assert_eq!(env(&cluster, "controller").await["DEFAULT_ROUTE_DOMAIN"], OLD);
    assert_eq!(domains(&cluster).await.len(), expected.len());
    let first: Option<bool> = sqlx::query_scalar("SELECT bool_and(finished_at IS NOT NULL) FROM domain_migrations")
        .fetch_one(&mut cluster.database.connect().await)
        .await
        .expect("read");
    assert_eq!(first, Some(true));
    worker.stop().await;
}

#[tokio::test]
async fn a_failed_migration_is_reported_and_retried_until_it_finishes() {
    let cluster = Cluster::start_with(|config| config.default_route_domain = OLD.into()).await;
    let _scheduler = Scheduler::start(&cluster);
    let _worker = cluster.worker().await;
    let id = Uuid::new_v4().to_string();
    let insert =
        format!("INSERT INTO domain_migrations (migration_id, old_domain, domain) VALUES ('{id}', '{OLD}', 'ünï')");
    cluster.sql(&insert).await;
    let job = format!(r#"INSERT INTO que_jobs (job_class, args) VALUES ('domain_migration', '{{"id":"{id}"}}')"#);
    cluster.sql(&job).await;
    let error = wait_until("a failure is reported", async || events(&cluster, &id).await.pop()).await.error;
    assert!(error.contains("make a certificate for ünï"), "{error}");
    cluster.sql(&format!("UPDATE domain_migrations SET domain = '{NEW}' WHERE migration_id = '{id}'")).await;
    let finished = wait_until("it is done at a later try", async || {
        events(&cluster, &id).await.pop()?.domain_migration.filter(|migration| migration.finished_at.is_some())
    })
    .await;
    assert_eq!(finished.domain, NEW);
    let recorded = events(&cluster, &id).await.len();
    cluster.sql(&job).await;
    wait_until("the queue is empty", async || cluster.queue().await.is_empty().then_some(())).await;
    assert_eq!(events(&cluster, &id).await.len(), recorded);
}

#[tokio::test]
async fn people_log_in_with_the_new_pin_after_a_move_to_another_wildcard_service() {
    let (address, old, new) = ("192.0.2.1", "192-0-2-1.sslip.io", "192-0-2-1.nip.io");
    let cluster = Cluster::start_with(|config| {
        (config.default_route_domain, config.dashboard_address) = (old.into(), address.parse().ok());
    })
    .await;
    let (_scheduler, _worker) = (Scheduler::start(&cluster), cluster.worker().await);
    let certificate = flynn_certificate::issue(&[old.to_owned()]).expect("a certificate");
    system_app(&cluster, "controller", &json!({ "DEFAULT_ROUTE_DOMAIN": old })).await;
    system_app(&cluster, "router", &json!({ "TLSCERT": certificate.cert, "TLSKEY": certificate.key })).await;
    let site = json!({ "type": "http", "service": "controller", "domain": address,
        "certificate": { "cert": certificate.cert, "key": certificate.key } });
    let _: Route = cluster.send(Method::POST, "/apps/controller/routes", &site).await;

    let order = json!({ "old_domain": old, "domain": new });
    let ordered: DomainMigration = cluster.send(Method::PUT, "/domain", &order).await;

    let pinned = wait_until_migrated(&cluster, &ordered.id).await.tls_cert.expect("one was made");
    let routes: Vec<Route> = cluster.get("/routes").await;
    let site = routes.iter().find(|route| route.domain == address).expect("kept");
    assert_eq!(site.certificate.as_ref().expect("with a certificate").cert.trim(), pinned.cert.trim());
}
