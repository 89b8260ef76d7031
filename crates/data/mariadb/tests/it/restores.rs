//! `flynn mysql restore` takes the dumps that people have, and loses nothing when it fails.

use flynn_test_support::checkout;

use crate::{APP, Cluster, run_sql, tool};

const NETS: &str = include_str!("../../../../../test/cases/mysql-restore-cut-dump/rows.sql");
const OLD_TABLE: &str = include_str!("../../../../../test/cases/mysql-collation-after-restore/old.sql");
const NEW_TABLE: &str = include_str!("../../../../../test/cases/mysql-collation-after-restore/new.sql");
const OTHER_PROGRAMS: &str = "test/cases/dumps-of-other-programs";

async fn write_file(cluster: &Cluster, name: &str, text: &str) {
    cluster.shell(&format!("cat >{name} <<'END_OF_FILE'\n{}\nEND_OF_FILE", text.trim_end())).await.unwrap();
}

/// Restores the output of a shell command.
async fn restore(cluster: &Cluster, options: &str, input: &str) -> Result<String, String> {
    cluster.shell(&format!("{} < <({input})", tool(&format!("restore-flynn-mysql {options}"), APP))).await
}

/// Returns all definitions and rows.
async fn content(cluster: &Cluster) -> String {
    cluster.shell(&format!("{} | grep -v '^-- Dump completed'", tool("dump-flynn-mysql", APP))).await.unwrap()
}

#[tokio::test]
async fn dumps_of_other_tools_and_systems_are_restored_beside_other_tables() {
    let cluster = Cluster::of_one(&[]).await;
    run_sql(&cluster, APP, NETS).await;
    write_file(&cluster, "mysql.sql", include_str!("mysql_8.sql")).await;
    write_file(&cluster, "php.sql", include_str!("phpmyadmin.sql")).await;

    for input in [
        "cat mysql.sql",
        "gzip <php.sql",
        "tar -cz php.sql",
        "xz <php.sql",
        "tar -c mysql.sql | zstd",
        r"printf '\xef\xbb\xbf'; sed 's/$/\r/' php.sql",
        r"sed 's/$/\r/' mysql.sql | iconv -f UTF-8 -t UTF-16",
    ] {
        restore(&cluster, "", input).await.expect(input);

        let rows = run_sql(&cluster, APP, "SELECT * FROM names; SELECT COUNT(*) FROM nets; DELETE FROM fish").await;
        assert_eq!(rows, "Dorsch; 'ö'\nUSE `other`;\n3", "{input}");
    }
}

#[tokio::test]
async fn dumps_of_mysql_8_by_mysqldump_and_mydumper_are_restored() {
    let cluster = Cluster::of_one(&[]).await;
    let query = "SELECT name, flags + 0, secret, LENGTH(uuid) FROM users WHERE id = 1; SELECT note FROM orders;
        SELECT * FROM nn; SELECT MAX(n) FROM a_outer; CALL p; DELETE FROM orders";

    for file in ["mysqldump-8.4.sql", "mydumper-0.10.zip"] {
        cluster.copy_for_shell(&checkout::path(OTHER_PROGRAMS).join(file).to_string_lossy());
        let message = restore(&cluster, "", &format!("cat {file}")).await.expect(file);

        assert!(message.contains("The index `low` of `func` is left out"), "{message}");
        assert_eq!(run_sql(&cluster, APP, query).await, "Käse 🐬\t165\t7\t16\nhello\n-1\t0\n2\n1\na;b", "{file}");
    }
}

#[tokio::test]
async fn a_file_that_is_no_whole_dump_is_refused_with_the_reason() {
    let cluster = Cluster::of_one(&[]).await;
    run_sql(&cluster, APP, NETS).await;
    cluster.shell(&format!("{} >whole.sql", tool("dump-flynn-mysql", APP))).await.unwrap();
    write_file(&cluster, "mysql.sql", include_str!("mysql_8.sql")).await;
    write_file(&cluster, "php.sql", include_str!("phpmyadmin.sql")).await;
    let before = content(&cluster).await;

    for (input, reason) in [
        ("sed '/^INSERT/,$d' whole.sql", "cut off"),
        ("sed '/^INSERT/,$d' php.sql", "cut off"),
        ("echo 'DROP TABLE nets; INSERT INTO nets VALUES (1'", "cut off"),
        ("gzip <whole.sql | head -c -9", "damaged"),
        ("xz <whole.sql | head -c -9", "damaged"),
        ("zstd <whole.sql | head -c -9", "damaged"),
        (r"sed 's/^(2)/\x00\x00\x00/' whole.sql", "damaged"),
        (r#"echo -n "INSERT INTO nets VALUES ('"; head -c 70000000 /dev/zero | tr '\0' a"#, "larger than"),
        ("true", "empty"),
        ("echo '-- nothing'", "no statements"),
        ("echo 'SELECT 1;'", "creates no table"),
        ("iconv -f CP437 -t UTF-16 mysql.sql", "PowerShell has garbled"),
        ("cat whole.sql mysql.sql", "several databases"),
        ("echo 'USE a; DROP TABLE nets; USE b;'", "several databases"),
        ("echo '<html>Not found</html>'", "not an SQL dump"),
        ("echo '-- PostgreSQL database dump'", "flynn pg restore"),
        ("echo REDIS0011", "flynn redis restore"),
        ("tar -cz whole.sql php.sql", "holds 2 files"),
        ("tar -c whole.sql | head -c 1024", "cut off"),
    ] {
        let message = restore(&cluster, "--replace", input).await.expect_err(input);
        assert!(message.starts_with("nothing was restored: ") && message.contains(reason), "{input}: {message}");
    }
    assert_eq!(content(&cluster).await, before);
}

#[tokio::test]
async fn a_failed_statement_brings_the_previous_data_back() {
    let cluster = Cluster::of_one(&[]).await;
    run_sql(&cluster, APP, &[include_str!("schema.sql"), NETS, "CREATE TABLE fish SELECT 'eel' AS name"].concat())
        .await;
    write_file(&cluster, "mysql.sql", include_str!("mysql_8.sql")).await;
    let before = content(&cluster).await;

    for (options, last_statements) in [
        ("", "CREATE TABLE notes (a INT); CREATE TABLE added (a INT); INSERT INTO added VALUES (1, 2);"),
        ("", "DELETE FROM nets; DROP FUNCTION twice; SELECT * FROM missing;"),
        ("--replace", "SELECT * FROM missing;"),
    ] {
        let input = format!("cat mysql.sql; echo '{last_statements}'");
        let message = restore(&cluster, options, &input).await.unwrap_err();

        assert!(message.contains("has its previous data") && message.contains("at line 43"), "{message}");
        assert_eq!(content(&cluster).await, before, "{last_statements}");
    }
}

#[tokio::test]
async fn a_row_that_the_app_writes_during_a_restore_makes_way_for_the_dump() {
    let cluster = Cluster::of_one(&[]).await;
    let tables = "CREATE SEQUENCE ids; CREATE TABLE visits (id INT PRIMARY KEY DEFAULT NEXTVAL(ids), total INT);
        INSERT INTO visits VALUES (1, 5)";
    run_sql(&cluster, APP, tables).await;

    // The write comes between the creation of the table and its rows.
    let script = format!(
        r"{} | convert-mysql-dump | sed 's/^LOCK TABLES `visits`/INSERT INTO visits VALUES (1, 0); &/' | {}",
        tool("dump-flynn-mysql", APP),
        tool("load-flynn-mysql --converted", APP)
    );
    cluster.shell(&script).await.unwrap();

    assert_eq!(run_sql(&cluster, APP, "SELECT total FROM visits").await, "5");
}

#[tokio::test]
async fn a_failed_restore_keeps_the_history_of_the_tables_that_it_does_not_replace() {
    let cluster = Cluster::of_one(&[]).await;
    let table =
        "CREATE TABLE prices (a INT) WITH SYSTEM VERSIONING; INSERT INTO prices VALUES (1); UPDATE prices SET a = 2";
    run_sql(&cluster, APP, table).await;

    for (options, statement, reason, versions) in [
        ("", "CREATE TABLE added (a INT)", "has its previous data", "2"),
        ("--replace", "CREATE TABLE added (a INT)", "has its previous data", "2"),
        ("", "DELETE FROM prices", "may change the system-versioned table prices", "2"),
        ("", "CREATE TABLE prices (a INT)", "The history of these system-versioned tables is lost", "1"),
    ] {
        let input = format!("echo '{statement}; SELECT * FROM missing;'");
        let message = restore(&cluster, options, &input).await.unwrap_err();

        assert!(message.contains(reason), "{message}");
        assert_eq!(run_sql(&cluster, APP, "SELECT COUNT(*) FROM prices FOR SYSTEM_TIME ALL").await, versions);
    }
}

#[tokio::test]
async fn an_interrupted_restore_brings_the_previous_data_back() {
    let cluster = Cluster::of_one(&[]).await;
    run_sql(&cluster, APP, NETS).await;
    let before = content(&cluster).await;

    let script = format!(
        "echo 'CREATE TABLE nets (replaced INT); DO SLEEP(600);' | {} &
        until {} -e 'SELECT replaced FROM nets' 2>/dev/null; do sleep 0.1; done
        kill -TERM $!; wait $!",
        tool("restore-flynn-mysql", APP),
        tool("mariadb", APP)
    );
    let message = cluster.shell(&script).await.unwrap_err();

    assert!(message.contains("has its previous data: the restore was interrupted"), "{message}");
    assert_eq!(content(&cluster).await, before);
}

#[tokio::test]
async fn a_killed_restore_is_known_as_unfinished_until_it_is_repeated() {
    let cluster = Cluster::of_one(&[]).await;
    run_sql(&cluster, APP, NETS).await;
    let before = content(&cluster).await;
    cluster.shell(&format!("{} >whole.sql", tool("dump-flynn-mysql", APP))).await.unwrap();

    // All processes of the job end with its script.
    let script = format!(
        "echo 'CREATE TABLE nets (replaced INT); DO SLEEP(600);' | FLYNN_REPORT_CHANGES=true {} >output &
        until {} -e 'SELECT replaced FROM nets' 2>/dev/null; do sleep 0.1; done
        kill -KILL $!; cat output",
        tool("restore-flynn-mysql", APP),
        tool("mariadb", APP)
    );
    let output = cluster.shell(&script).await.unwrap();
    assert!(!output.contains("settled"), "{output}");
    let since = output.lines().find_map(|line| line.strip_prefix("flynn-restore: changing since ")).expect(&output);

    let message = restore(&cluster, "", "echo 'SELECT * FROM missing;'").await.unwrap_err();
    assert!(message.contains("still as incomplete as an earlier restore has left it"), "{message}");
    assert!(message.contains(&format!("add --at {since} to get the data from before")), "{message}");
    assert!(content(&cluster).await.contains("\n-- A restore of this database has not finished"));

    restore(&cluster, "", "cat whole.sql").await.unwrap();
    assert_eq!(content(&cluster).await, before);
}

#[tokio::test]
async fn a_dump_that_exceeds_the_size_limit_leaves_the_previous_data() {
    let cluster = Cluster::of_one(&[("APP_SIZE", "3MB")]).await;
    run_sql(&cluster, APP, NETS).await;
    let before = content(&cluster).await;

    let input = "echo 'CREATE TABLE nets SELECT REPEAT(1, 100000) AS body FROM seq_1_to_50; DO SLEEP(60);'";
    let message = restore(&cluster, "", input).await.unwrap_err();

    assert!(message.contains("has its previous data"), "{message}");
    assert_eq!(content(&cluster).await, before);
}

#[tokio::test]
async fn replace_is_named_when_a_newer_table_is_in_the_way_and_removes_it() {
    let cluster = Cluster::of_one(&[]).await;
    let newer = "CREATE TABLE fish (id BIGINT PRIMARY KEY); CREATE TABLE catches (fish BIGINT REFERENCES fish (id));
        CREATE VIEW total AS SELECT COUNT(*) FROM catches";
    run_sql(&cluster, APP, newer).await;
    write_file(&cluster, "mysql.sql", include_str!("mysql_8.sql")).await;

    let message = restore(&cluster, "", "cat mysql.sql").await.unwrap_err();
    assert!(message.contains("catches") && message.contains("--replace"), "{message}");

    restore(&cluster, "--replace", "cat mysql.sql").await.unwrap();
    assert_eq!(run_sql(&cluster, APP, "SHOW TABLES").await, "fish\nnames");
}

#[tokio::test]
async fn a_table_from_mysql_8_joins_with_one_that_the_app_creates_later() {
    let cluster = Cluster::of_one(&[]).await;
    run_sql(&cluster, APP, "ALTER DATABASE COLLATE utf8mb4_uca1400_ai_ci").await;
    write_file(&cluster, "old.sql", OLD_TABLE).await;

    restore(&cluster, "--replace", "cat old.sql").await.unwrap();

    assert_eq!(run_sql(&cluster, APP, NEW_TABLE).await, "0");
}
