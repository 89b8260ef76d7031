use flynn_controller::{MigrateError, Mode, migrate};
use flynn_test_controller::Controller;
use flynn_test_postgres::Database;
use flynn_types::acme::{AcmeConfig, ManagedCertificate};
use flynn_types::router::Route;
use sqlx::{Executor as _, raw_sql};

const BASELINE: &str = include_str!("../../migrations/0049_baseline.sql");

async fn ids(database: &Database) -> Vec<i64> {
    let ids = sqlx::query_scalar("SELECT id FROM schema_migrations ORDER BY id");
    ids.fetch_all(&mut database.connect().await).await.unwrap()
}

/// A database as the Go implementation, or a fork of it, leaves it.
async fn restored(newest: i64) -> Database {
    let database = Database::empty().await;
    let mut sql = database.connect().await;
    raw_sql(BASELINE).execute(&mut sql).await.unwrap();
    sql.execute("CREATE TABLE schema_migrations (id bigint PRIMARY KEY)").await.unwrap();
    let insert = sqlx::query("INSERT INTO schema_migrations SELECT generate_series(1, $1::bigint)");
    insert.bind(newest).execute(&mut sql).await.unwrap();
    sql.execute("INSERT INTO apps (name, meta) VALUES ('old', '{\"a\":\"b\"}')").await.unwrap();
    database
}

#[tokio::test]
async fn an_empty_database_gets_the_go_schema_and_ours() {
    let controller = Controller::start().await;
    controller.get("/apps").await;
    let ids = ids(&controller.database).await;
    assert_eq!(
        (ids[0], ids[48], &ids[49..]),
        (
            1,
            49,
            &[
                1000, 1001, 1002, 1003, 1010, 1011, 1012, 1013, 1020, 1030, 1031, 1040, 1050, 1051, 1060, 1070, 1071,
                1080, 1090, 1100, 1110, 1120, 1130, 1140, 1160, 1200, 1210, 1220, 1230, 1240, 1250, 1260, 1270, 1280,
                1290
            ][..]
        )
    );
}

#[tokio::test]
async fn databases_of_the_go_implementation_and_its_fork_are_taken_over() {
    let generated = rcgen::generate_simple_self_signed(["a.org".to_owned()]).unwrap();
    let cert = generated.cert.pem().trim().to_owned();
    let key = generated.signing_key.serialize_pem().trim().to_owned();
    let [http, tcp, certificate] = [(); 3].map(|()| uuid::Uuid::new_v4().to_string());
    let fill = format!(
        "INSERT INTO http_routes (id, parent_ref, service, domain, sticky)
            SELECT '{http}', 'controller/apps/' || app_id, 'old-web', 'a.org', true FROM apps;
         INSERT INTO tcp_routes (id, parent_ref, service, port)
            SELECT '{tcp}', 'controller/apps/' || app_id, 'old-db', 3007 FROM apps;
         INSERT INTO certificates (id, cert, key, cert_sha256) VALUES ('{certificate}', '{cert}', '{key}', sha256('{cert}'));
         INSERT INTO route_certificates VALUES ('{http}', '{certificate}')"
    );
    for newest in [49, 51] {
        let database = restored(newest).await;
        raw_sql(sqlx::AssertSqlSafe(fill.clone())).execute(&mut database.connect().await).await.unwrap();
        if newest == 51 {
            let fork = "ALTER TABLE http_routes ADD COLUMN managed_certificate_domain varchar(255);
                INSERT INTO event_types VALUES ('managed_certificate');";
            raw_sql(fork).execute(&mut database.connect().await).await.unwrap();
        }
        // Two processes start at the same time.
        let mut one = database.connect().await;
        let mut two = database.connect().await;
        let (first, second) = tokio::join!(migrate(&mut one), migrate(&mut two));
        assert!(first.is_ok() && second.is_ok(), "{first:?} {second:?}");
        assert_eq!(ids(&database).await.last(), Some(&1290));
        let controller = Controller::start_in(database, Mode::Standalone, |_| {}).await;
        let app: flynn_types::controller::App = controller.get("/apps/old").await.json();
        assert_eq!((app.meta["a"].as_str(), app.deploy_timeout), ("b", 30));
        let route: Route = controller.get(&format!("/apps/old/routes/http/{http}")).await.json();
        let shown = route.certificate.expect("its certificate");
        assert_eq!((&shown.id, &shown.cert, &shown.key, route.sticky), (&certificate, &cert, &key, true));
        let route: Route = controller.get(&format!("/apps/old/routes/tcp/{tcp}")).await.json();
        assert_eq!((&*route.service, route.port), ("old-db", 3007));
    }
}

#[tokio::test]
async fn automatic_certificates_and_their_configuration_of_a_fork_are_kept() {
    let database = restored(51).await;
    let mut sql = database.connect().await;
    // As that fork makes its tables.
    raw_sql(include_str!("../../migrations/1000_managed_certificates.sql")).execute(&mut sql).await.unwrap();
    let generated = rcgen::generate_simple_self_signed(["a.org".to_owned()]).unwrap();
    let cert = generated.cert.pem().trim().to_owned();
    let key = generated.signing_key.serialize_pem().trim().to_owned();
    // The fork links issued certificates to their routes, and includes the key in events.
    let fill = format!(
        "INSERT INTO http_routes (parent_ref, service, domain, managed_certificate_domain)
            SELECT 'controller/apps/' || app_id, 'old-web', 'a.org', 'a.org' FROM apps;
         INSERT INTO managed_certificates (domain, route_id, status, cert, key, expires_at)
            SELECT 'a.org', id, 'issued', '{cert}', '{key}', now() + interval '60 days' FROM http_routes;
         INSERT INTO certificates (cert, key, cert_sha256) VALUES ('{cert}', '{key}', sha256('{cert}'));
         INSERT INTO route_certificates SELECT r.id, c.id FROM http_routes r, certificates c;
         INSERT INTO events (object_type, object_id, data)
            SELECT 'managed_certificate', id, json_build_object('domain', domain, 'key', key) FROM managed_certificates;
         UPDATE acme_config SET enabled = true, contact_email = 'a@b.c', directory_url = 'https://ca/dir', account_key = 'K'"
    );
    raw_sql(sqlx::AssertSqlSafe(fill)).execute(&mut sql).await.unwrap();
    migrate(&mut sql).await.unwrap();
    let controller = Controller::start_in(database, Mode::Standalone, |_| {}).await;
    let config: AcmeConfig = controller.get("/acme/config").await.json();
    assert_eq!((config.enabled, config.has_account_key, &*config.directory_url), (true, true, "https://ca/dir"));
    let managed: Vec<ManagedCertificate> = controller.get("/managed-certificates").await.json();
    assert_eq!((managed.len(), &managed[0].cert, &managed[0].key), (1, &cert, &key));
    let routes: Vec<Route> = controller.get("/apps/old/routes").await.json();
    assert_eq!(routes[0].certificate.as_ref().map(|shown| &shown.cert), Some(&cert));
    let own: Vec<Route> = controller.get("/routes").await.json();
    assert_eq!(own[0].certificate, None, "it is not the route's own certificate");
    assert!(!controller.get("/events").await.text().contains("PRIVATE KEY"));
}

/// This includes clusters whose router has its own database. The last Go version migrates them to 49.
#[tokio::test]
async fn older_databases_are_refused_and_left_alone() {
    let database = restored(40).await;
    let refused = migrate(&mut database.connect().await).await;
    assert!(matches!(refused, Err(MigrateError::TooOld(40))), "{refused:?}");
    assert_eq!(ids(&database).await.len(), 40);
}

#[tokio::test]
async fn a_change_of_the_schema_by_a_newer_version_does_no_harm() {
    let controller = Controller::start().await;
    controller.app("shop").await;
    for _ in 0..3 {
        controller.get("/apps/shop").await; // prepared on several connections
    }
    let mut sql = controller.database.connect().await;
    let newer = "ALTER TABLE apps ADD COLUMN newer text; SELECT pg_notify('schema_migrations', '5000');";
    let mut stream = controller.stream::<flynn_types::controller::Event>("/events").await;
    raw_sql(newer).execute(&mut sql).await.unwrap();
    // This notification arrives after the schema's, on the same connection.
    sql.execute("INSERT INTO events (object_type, object_id) VALUES ('key', 'x')").await.unwrap();
    assert_eq!(stream.next().await.object_id, "x");
    controller.get("/apps/shop").await.json::<flynn_types::controller::App>();
}

#[tokio::test]
async fn processes_that_start_at_once_on_an_empty_database_wait_for_each_other() {
    for _ in 0..5 {
        let database = Database::empty().await;
        let mut connections = Vec::new();
        for _ in 0..6 {
            connections.push(database.connect().await);
        }
        let migrated = futures_util::future::join_all(connections.iter_mut().map(migrate)).await;
        assert!(migrated.iter().all(Result::is_ok), "{migrated:?}");
        assert_eq!(ids(&database).await.len(), 84);
    }
    let database = Database::empty().await;
    let one = Controller::start_in(database.clone(), Mode::Standalone, |_| {}).await;
    let two = Controller::start_in(database, Mode::Standalone, |_| {}).await;
    one.app("shop").await;
    two.get("/apps/shop").await.json::<flynn_types::controller::App>();
}
