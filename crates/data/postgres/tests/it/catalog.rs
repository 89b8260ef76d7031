//! A load applies the settings of a dump while the enforcement of quotas changes the same role.

use flynn_postgres::dump_header;
use flynn_test_postgres::Database;
use serde_json::json;
use sqlx::{AssertSqlSafe, Executor as _};

const IS_LOAD_WAITING: &str = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)";

#[tokio::test]
async fn a_dump_is_loaded_while_the_limits_of_its_role_change() {
    let database = Database::empty().await;
    let mut enforcer = database.connect().await;
    let mut load = database.connect().await;
    enforcer.execute("CREATE ROLE shop").await.unwrap();

    // The first round inserts the row of the role's settings, and the second one updates it.
    for number in [1, 2] {
        let setting =
            json!({"name": "statement_timeout", "value": format!("{number}s"), "of_role": true, "of_database": false});
        let header = serde_json::from_value(json!({"settings": [setting], "rows": {}})).unwrap();
        enforcer
            .execute(AssertSqlSafe(format!("BEGIN; ALTER ROLE shop SET temp_file_limit = {number}")))
            .await
            .unwrap();

        let commit = async {
            while !sqlx::query_scalar::<_, bool>(IS_LOAD_WAITING).fetch_one(&mut enforcer).await.unwrap() {}
            enforcer.execute("COMMIT").await.unwrap();
        };
        let both = async { tokio::join!(dump_header::apply(&mut load, "shop", "shop", &header), commit) };
        let (applied, ()) = tokio::time::timeout(flynn_test_support::timeout::seconds(60), both).await.unwrap();
        applied.unwrap();

        let settings = sqlx::query_scalar("SELECT rolconfig FROM pg_roles WHERE rolname = 'shop'");
        let settings: Vec<String> = settings.fetch_one(&mut load).await.unwrap();
        assert_eq!(settings, [format!("temp_file_limit={number}"), format!("statement_timeout={number}s")]);
    }
}
