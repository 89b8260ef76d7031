//! The removal of records that were deleted long ago, and the records that have to stay.

use chrono::TimeDelta;
use flynn_controller::Mode;
use flynn_store::old_records::remove_batch;
use flynn_test_controller::Controller;
use flynn_test_postgres::Database;
use flynn_test_support::{timeout, wait};
use serde_json::json;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};

const MIN_AGE: TimeDelta = TimeDelta::days(90);

/// Each table with the statement that removes its records.
const TABLES: [(&str, &str); 8] = [
    ("artifacts", include_str!("../../src/old_records/artifacts.sql")),
    ("certificates", include_str!("../../src/old_records/certificates.sql")),
    ("http_routes", include_str!("../../src/old_records/http_routes.sql")),
    ("managed_certificates", include_str!("../../src/old_records/managed_certificates.sql")),
    ("releases", include_str!("../../src/old_records/releases.sql")),
    ("resources", include_str!("../../src/old_records/resources.sql")),
    ("tcp_routes", include_str!("../../src/old_records/tcp_routes.sql")),
    ("volumes", include_str!("../../src/old_records/volumes.sql")),
];

/// A release keeps its artifact.
const RELEASE: &str = "artifacts releases";

/// Each case changes the records of `old_records.sql`, and names the tables that must then keep their record of `gone`.
const CASES: &[(&str, &str)] = &[
    ("UPDATE releases SET deleted_at = now() - interval '89 days' WHERE release_id = id(1)", RELEASE),
    ("UPDATE resources SET deleted_at = now() - interval '89 days'", "resources"),
    ("UPDATE volumes SET updated_at = now() - interval '89 days'", "volumes"),
    // The cluster was switched off for a year, before it could purge these.
    (
        "INSERT INTO deleted_objects VALUES (id(1), 'app', id(1), false, true, long_ago(), now(), '{}')",
        "artifacts releases resources",
    ),
    ("UPDATE release_artifacts SET deleted_at = NULL", RELEASE),
    ("UPDATE volumes SET state = 'created'", "volumes"),
    // Another app uses what `gone` has left.
    ("UPDATE apps SET release_id = id(1) WHERE app_id = id(2)", RELEASE),
    ("INSERT INTO formations (app_id, release_id) VALUES (id(2), id(1))", RELEASE),
    ("INSERT INTO release_artifacts (release_id, artifact_id, index) VALUES (id(2), id(1), 0)", "artifacts"),
    ("INSERT INTO route_certificates VALUES (id(2), id(1))", "certificates"),
    ("UPDATE managed_certificates SET route_id = id(1) WHERE id = id(2)", "certificates http_routes"),
    ("INSERT INTO app_resources (app_id, resource_id, deleted_at) VALUES (id(2), id(1), long_ago())", "resources"),
    // The history of an app needs its last entry, and the last one that has served.
    ("CALL history(id(2), true); CALL history(id(1), false)", RELEASE),
    ("CALL history(id(1), true); CALL history(id(2), false)", RELEASE),
    ("CALL history(id(1), true); CALL history(id(2), true)", ""),
    // Jobs and deployments are kept by rules of their own.
    (
        "INSERT INTO job_cache (job_id, cluster_id, app_id, release_id, state) VALUES (id(1), '', id(1), id(1), 'up');
         INSERT INTO job_volumes VALUES (id(1), id(1))",
        "artifacts releases volumes",
    ),
    ("CALL deploy(id(1), id(2))", RELEASE),
    ("CALL deploy(id(2), id(1))", RELEASE),
    // This change gives the certificate the highest revision.
    (
        "UPDATE managed_certificates SET updated_at = now() WHERE id = id(1)",
        "certificates http_routes managed_certificates",
    ),
    // A restore needs these.
    ("INSERT INTO resource_credentials VALUES (id(1), '')", "resources"),
    (
        "INSERT INTO backup_copies (backup_id, item, kind, description, created_at) VALUES ('', id(1), '', '', long_ago())",
        "resources volumes",
    ),
    ("CALL back_up(long_ago() - interval '1 day')", "resources volumes"),
    ("CALL back_up(long_ago() + interval '1 day')", ""),
];

async fn database_with_a_purged_app() -> Database {
    let database = Controller::database().await;
    sqlx::raw_sql(include_str!("old_records.sql")).execute(&mut database.connect().await).await.unwrap();
    database
}

/// Returns the names of the tables that still have their record of the app `gone`.
async fn tables_with_a_record(sql: &mut PgConnection) -> String {
    let mut names = Vec::new();
    for (table, _) in TABLES {
        // The first column of each of these tables is its id.
        let query = format!("SELECT FROM {table} t (own_id) WHERE own_id = id(1)");
        if sqlx::query(AssertSqlSafe(query)).fetch_optional(&mut *sql).await.unwrap().is_some() {
            names.push(table);
        }
    }
    names.join(" ")
}

#[tokio::test]
async fn a_controller_forgets_all_but_the_id_of_an_app_that_was_purged_a_year_ago() {
    let database = database_with_a_purged_app().await;
    let mut sql = database.connect().await;
    assert_eq!(tables_with_a_record(&mut sql).await, TABLES.map(|(table, _)| table).join(" "));

    let controller = Controller::start_in(database, Mode::Standalone, |_| {}).await;

    wait::until("the records are gone", timeout::seconds(30), async || {
        let left = tables_with_a_record(&mut controller.database.connect().await).await;
        if left.is_empty() { Ok(()) } else { Err(left) }
    })
    .await;
    controller.get("/apps/live").await.says(200, "live");
    controller.get("/routes").await.says(200, "live.org");

    // A new app with this id would inherit the links and the restores of the purged one.
    let namesake = json!({ "id": "00000000-0000-0000-0000-000000000001", "name": "other" });
    controller.post("/apps", &namesake).await.says(409, "exists or existed");
}

#[tokio::test]
async fn a_record_stays_while_something_needs_it() {
    let database = database_with_a_purged_app().await;
    let mut sql = database.connect().await;

    for &(change, expected) in CASES {
        let mut transaction = sql.begin().await.unwrap();
        sqlx::raw_sql(change).execute(&mut *transaction).await.expect(change);

        while remove_batch(&mut transaction, MIN_AGE).await.expect(change) > 0 {}

        assert_eq!(tables_with_a_record(&mut transaction).await, expected, "{change}");
        transaction.rollback().await.unwrap();
    }
}

/// Otherwise a single row of a new table would make each later removal fail.
#[tokio::test]
async fn each_removal_names_all_tables_that_refer_to_its_records() {
    let database = Controller::database().await;
    let mut sql = database.connect().await;

    for (table, statement) in TABLES {
        let query = sqlx::query_scalar(
            "SELECT conrelid::regclass::text FROM pg_constraint
             WHERE contype = 'f' AND confdeltype <> 'c' AND confrelid = $1::text::regclass",
        );
        let referring: Vec<String> = query.bind(table).fetch_all(&mut sql).await.unwrap();

        for other in referring {
            assert!(statement.contains(&format!("FROM {other} ")), "{table}.sql ignores {other}");
        }
    }
}
