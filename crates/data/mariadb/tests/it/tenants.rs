use flynn_test_appliance::{APP_PASSWORD, Engine as _, wait_until};
use flynn_types::database::ReachedLimit;

use crate::{APP, Cluster, Session, mysql};

const OTHER: &str = "22222222222222222222222222222222";

fn path(tenant: &str) -> String {
    format!("{tenant}/{tenant}")
}

async fn add_other(cluster: &Cluster) -> Session {
    cluster.tenants("PUT", &path(OTHER), "").await.unwrap();
    Session::of(cluster.ip(1), OTHER).await.unwrap()
}

async fn set_limits(cluster: &Cluster, limits: &str) {
    cluster.tenants("PUT", &format!("{APP}/{APP}/limits"), &format!("--json '{limits}'")).await.unwrap();
}

#[tokio::test]
async fn a_tenant_has_only_its_own_database_and_only_with_its_password() {
    let cluster = Cluster::of_one(&[]).await;
    let mut other = add_other(&cluster).await;
    for statement in [
        &format!("SELECT * FROM {APP}.numbers"),
        "SELECT * FROM flynn.tenants",
        "SET sql_log_bin = OFF",
        "SET GLOBAL read_only = ON",
        "SET enforce_storage_engine = NULL",
        "CREATE TABLE t (n INT) ENGINE = MyISAM",
    ] {
        other.query(statement).await.expect_err(statement);
    }
    let memory = other.query("SET max_session_mem_used = 1 << 40; SELECT @@max_session_mem_used >> 20").await;
    assert_eq!(memory.unwrap(), "128");
    assert_eq!(other.query("SELECT HOUR(CONVERT_TZ('2020-01-01', 'UTC', 'Asia/Tokyo'))").await.unwrap(), "9");
    for wrong in ["root/mysql", &format!("{OTHER}/{APP}")] {
        cluster.tenants("DELETE", wrong, "").await.unwrap_err();
    }
    let copy = cluster.shell(&format!("curl -s -u :{APP_PASSWORD} leader.db.discoverd:3307/copies/a")).await;
    assert!(copy.unwrap().contains("unauthorized"));

    add_other(&cluster).await;
    other.query("DO 1").await.expect("the same password keeps connections");
    cluster.tenants("PUT", &path(OTHER), "-u :new").await.unwrap();
    other.query("DO 1").await.unwrap_err();
    assert!(Session::of(cluster.ip(1), OTHER).await.is_err());

    for _ in 0..2 {
        cluster.tenants("DELETE", &path(OTHER), "").await.unwrap();
    }
    assert!(!cluster.volume(1).join("db/data").join(OTHER).exists());
}

#[tokio::test]
async fn dumps_load_under_other_names_and_reach_the_standbys() {
    let (cluster, roles) = Cluster::of_three().await;
    mysql(&cluster, APP, &format!("<<'END'\n{}END", include_str!("schema.sql"))).await.unwrap();
    cluster.tenants("GET", &format!("{APP}/{APP}/dump"), "-o api.sql").await.unwrap();
    // Dumps of other servers have other engines.
    let dump = format!(
        "MYSQL_PWD={APP_PASSWORD} mysqldump -h leader.db.discoverd -u {APP} {APP} | sed s/InnoDB/MyISAM/ >client.sql"
    );
    assert_eq!(cluster.shell(&dump).await.unwrap(), "");
    Session::root(&cluster, roles.primary).await.query("DROP TABLE notes; DROP FUNCTION twice").await.unwrap();

    let load = format!("{OTHER}/{OTHER}/dump");
    for through_api in [true, false] {
        cluster.tenants("DELETE", &path(OTHER), "").await.unwrap();
        cluster.tenants("PUT", &path(OTHER), "").await.unwrap();
        let output = if through_api {
            cluster.tenants("PUT", &load, "-T api.sql").await
        } else {
            mysql(&cluster, OTHER, "<client.sql").await
        };
        assert_eq!(output.unwrap(), "");

        let mut other = Session::of(cluster.ip(roles.primary), OTHER).await.unwrap();
        let note = other.query("SELECT CONCAT(body, HEX(raw)) FROM notes").await.unwrap();
        assert_eq!(note, "🐬\nCREATE DEFINER=`a`@`%`00FF0D0A");
        assert_eq!(other.query("CALL add_note(); SELECT size FROM sizes WHERE id = 2").await.unwrap(), "6");
    }
    cluster.tenants("PUT", &load, "-d 'system true'").await.unwrap_err();

    assert!(Session::root(&cluster, roles.primary).await.write(1, true).await);
    let mut last = Session::root(&cluster, roles.last).await;
    wait_until("the async has everything", async || last.read().await?.pop_first()).await;
    let table = last.query("SELECT engine FROM information_schema.tables WHERE table_name = 'notes'").await;
    assert_eq!(table.unwrap(), "InnoDB");
}

#[tokio::test]
async fn limits_hold_back_only_their_tenant() {
    let cluster = Cluster::of_one(&[]).await;
    let mut other = add_other(&cluster).await;
    let connect = async || Session::connect(cluster.ip(1)).await;
    assert_eq!(cluster.usage(&path(APP)).await.limits.connections, Some(100));

    let mut app = connect().await.unwrap();
    set_limits(&cluster, r#"{"connections": 1}"#).await;
    assert!(connect().await.is_none());
    assert_eq!(cluster.usage(&path(APP)).await.reached_limits, [ReachedLimit::Connections]);

    app.query("CREATE TABLE large SELECT REPEAT('x', 100000) AS body FROM seq_1_to_50").await.unwrap();
    set_limits(&cluster, r#"{"size_bytes": 2000000}"#).await;
    assert!(!app.write(1, true).await && !connect().await.unwrap().write(1, true).await);
    assert_eq!(cluster.usage(&path(APP)).await.reached_limits, [ReachedLimit::Size]);
    other.query("CREATE TABLE t SELECT 1").await.unwrap();
    // The connection closes as soon as the table is small.
    let _ = connect().await.unwrap().query("DELETE FROM large; ALTER TABLE large FORCE").await;
    wait_until("writes are allowed", async || connect().await?.query("REPLACE numbers VALUES (1)").await.ok()).await;

    set_limits(&cluster, r#"{"temp_bytes": 2000000}"#).await;
    let query =
        "SELECT SLEEP(60), body FROM (SELECT REPEAT(seq, 100000) AS body FROM seq_1_to_200 LIMIT 200) t LIMIT 1";
    connect().await.unwrap().query(query).await.unwrap_err();
    assert_eq!(cluster.usage(&path(APP)).await.reached_limits, [ReachedLimit::TempFiles]);
    other.query("DO 1").await.unwrap();
}
