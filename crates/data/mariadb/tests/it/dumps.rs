//! Copies of a database are exact.

use flynn_test_appliance::scenarios;

use crate::{APP, Cluster, Session, run_sql, tool};

const COPY: &str = "33333333333333333333333333333333";

const PLACES: &str = include_str!("../../../../../test/cases/mysql-float-rounded/places.sql");
const TICKETS: &str = include_str!("../../../../../test/cases/mysql-sequence-default/tickets.sql");

/// Loads the file `dump` into a new tenant, as clones, moves and restores of backups do.
async fn load_copy(cluster: &Cluster) {
    cluster.tenants("PUT", &format!("{COPY}/{COPY}"), "").await.unwrap();
    cluster.tenants("PUT", &format!("{COPY}/{COPY}/dump"), "-T dump").await.unwrap();
}

async fn clone_database(cluster: &Cluster) {
    cluster.tenants("GET", &format!("{APP}/{APP}/dump"), "-o dump").await.unwrap();
    load_copy(cluster).await;
}

async fn checksums(cluster: &Cluster, tenant: &str, tables: &str) -> String {
    let checksums = run_sql(cluster, tenant, &format!("CHECKSUM TABLE {tables}")).await;
    assert!(!checksums.contains("NULL"), "{checksums}");
    checksums.replace(tenant, "")
}

#[tokio::test]
async fn a_clone_and_a_restored_dump_have_the_same_values_of_every_type() {
    let cluster = Cluster::of_one(&[]).await;
    run_sql(&cluster, APP, &[PLACES, include_str!("every_type.sql")].concat()).await;
    let original = checksums(&cluster, APP, "places, every_type").await;

    clone_database(&cluster).await;
    assert_eq!(checksums(&cluster, COPY, "places, every_type").await, original);
    assert_eq!(run_sql(&cluster, COPY, "SELECT CAST(steps AS DOUBLE) FROM places").await, "7654321");
    // Backups count the rows like this.
    assert_eq!(cluster.shell("grep -ac '^(' dump").await.unwrap(), "9997");

    let script = format!("{} | {}", tool("dump-flynn-mysql", COPY), tool("restore-flynn-mysql", APP));
    assert_eq!(cluster.shell(&script).await.unwrap(), "");
    assert_eq!(checksums(&cluster, APP, "places, every_type").await, original);
}

#[tokio::test]
async fn the_largest_values_that_the_server_accepts_are_cloned() {
    let cluster = Cluster::of_one(&[]).await;
    let sql = "CREATE TABLE files (id INT PRIMARY KEY, raw LONGBLOB, body LONGTEXT);
        INSERT INTO files VALUES (1, REPEAT(0xFE, @@max_allowed_packet), NULL), (2, NULL, REPEAT('é', 20000000))";
    run_sql(&cluster, APP, sql).await;

    clone_database(&cluster).await;

    assert_eq!(checksums(&cluster, COPY, "files").await, checksums(&cluster, APP, "files").await);
}

#[tokio::test]
async fn a_clone_counts_with_its_own_sequence_and_names_what_it_lacks() {
    let cluster = Cluster::of_one(&[]).await;
    let views = "CREATE TABLE gone (a INT); CREATE VIEW stale AS SELECT a FROM gone; DROP TABLE gone;
        CREATE VIEW total AS SELECT COUNT(DISTINCT id) FROM tickets; CREATE TABLE prices (a INT) WITH SYSTEM VERSIONING";
    run_sql(&cluster, APP, &[TICKETS, views].concat()).await;

    clone_database(&cluster).await;

    assert_eq!(run_sql(&cluster, COPY, "INSERT INTO tickets VALUES (); SELECT * FROM total").await, "2");
    assert_eq!(run_sql(&cluster, APP, "SELECT NEXTVAL(ticket_numbers)").await, "2");
    // Backups read only the comments before the first setting.
    let head = cluster.shell("sed '/^...40101 SET /q' dump").await.unwrap();
    for object in ["view `stale`", "history of the table `prices`"] {
        assert!(head.contains(&format!("\n-- The {object} is left out, ")), "{head}");
    }
}

#[tokio::test]
async fn a_dump_of_the_last_release_loads_with_its_sequences_and_large_values() {
    let cluster = Cluster::of_one(&[]).await;
    let files = r"CREATE TABLE files (id INT PRIMARY KEY, raw LONGBLOB, body LONGTEXT CHARSET latin1);
        INSERT INTO files VALUES (1, REPEAT(0xFE, 40000000), REPEAT('é\\\n''', 900000))";
    run_sql(&cluster, APP, &[TICKETS, files].concat()).await;
    cluster.shell(&format!("{} >dump", tool("mariadb-dump", APP))).await.unwrap();

    load_copy(&cluster).await;

    assert_eq!(checksums(&cluster, COPY, "files, tickets").await, checksums(&cluster, APP, "files, tickets").await);
    run_sql(&cluster, COPY, "INSERT INTO tickets VALUES ()").await;
}

#[tokio::test]
async fn a_peer_that_has_lost_the_others_can_be_backed_up() {
    scenarios::dumps_of_the_last_peer::<Session>(APP, APP).await;
}
