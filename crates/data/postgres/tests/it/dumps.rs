//! People restore their dumps with the scripts that `flynn pg restore` sends.

use std::path::PathBuf;
use std::process::Stdio;

use flynn_backup::postgres::{DUMP_SQL, REPLACE_ALL, RESTORE, environment};
use flynn_postgres::Programs;
use flynn_test_postgres::Database;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::rig::wait_timeout;

const CASES: &str = "test/cases";
/// Has one object of most kinds.
const SCHEMA: &str = "psql -Xq -v ON_ERROR_STOP=1 -f $CASES/pg-restore-changed-schema/schema.sql";
/// Adds objects that depend on those of [`SCHEMA`].
const MIGRATION: &str = "psql -Xq -v ON_ERROR_STOP=1 -f $CASES/pg-restore-changed-schema/migration.sql";
const SHELVES: &str =
    "CREATE TABLE shelves (id serial PRIMARY KEY, name text); INSERT INTO shelves (name) VALUES ('Käse')";
const UNCHANGED: &str = "Nothing was restored: the database is as it was.";

#[derive(Clone, Copy, Debug)]
enum Mode {
    Default,
    Parallel,
    Replace,
}

/// A database whose owner is no superuser, and a folder for files.
struct App {
    database: Database,
    role: String,
    dir: tempfile::TempDir,
}

impl App {
    async fn new() -> Self {
        let database = Database::empty().await;
        let name = database.options().get_database().unwrap().to_owned();
        // Like most real names, this one needs quotes.
        let role = format!("0{name}");
        let setup = format!(
            r#"CREATE ROLE "{role}" LOGIN; ALTER DATABASE {name} OWNER TO "{role}"; CREATE EXTENSION "uuid-ossp""#
        );
        database.connect().await.execute(AssertSqlSafe(setup)).await.unwrap();

        Self { database, role, dir: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns a job with an empty volume.
    fn job(&self, script: &str, jobs: u16) -> Command {
        let volume = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        let server = self.database.options();

        let mut command = Command::new("bash");
        command.args(["-ec", script]).current_dir(self.dir.path()).kill_on_drop(true);
        command
            .envs(environment(volume.to_str().unwrap(), jobs))
            .env("CASES", flynn_test_support::checkout::path(CASES));
        command.env("PGHOST", server.get_socket().unwrap()).env("PGDATABASE", server.get_database().unwrap());
        command.env("PGUSER", &self.role).env("PGCLIENTENCODING", "UTF8").env("PATH", Programs::client_search_path());
        command
    }

    async fn run(&self, script: &str) -> String {
        let output = self.job(script, 1).output().await.unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    async fn sql(&self, statements: &str) -> String {
        self.run(&format!("psql -XAtq -v ON_ERROR_STOP=1 <<'END'\n{statements}\nEND")).await.trim().to_owned()
    }

    /// Returns all definitions and rows.
    async fn contents(&self) -> String {
        self.run("set -o pipefail; pg_dump | grep -v 'restrict '").await
    }

    async fn dump_sql(&self, file: &str) {
        std::fs::write(self.path(file), self.run(DUMP_SQL).await).unwrap();
    }

    fn restore_job(&self, file: &str, mode: Mode) -> Command {
        let mut command = self.job(RESTORE, if matches!(mode, Mode::Parallel) { 2 } else { 1 });
        command.envs(matches!(mode, Mode::Replace).then_some(REPLACE_ALL));
        command.stdin(std::fs::File::open(self.path(file)).unwrap()).stderr(Stdio::piped());
        command
    }

    /// Returns whether the restore has succeeded, and its messages.
    async fn try_restore(&self, file: &str, mode: Mode) -> (bool, String) {
        let output = self.restore_job(file, mode).output().await.unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    async fn restore(&self, file: &str, mode: Mode) {
        let (has_succeeded, messages) = self.try_restore(file, mode).await;
        assert!(has_succeeded, "{file}, {mode:?}: {messages}");
    }

    async fn assert_refused(&self, file: &str, mode: Mode, reasons: &[&str]) {
        let (has_succeeded, messages) = self.try_restore(file, mode).await;
        assert!(!has_succeeded && messages.contains(UNCHANGED), "{file}, {mode:?}: {messages}");
        assert!(reasons.iter().all(|reason| messages.contains(reason)), "{file} lacks {reasons:?}: {messages}");
    }
}

#[tokio::test]
async fn a_partitioned_table_is_restored_over_itself() {
    let app = App::new().await;
    app.run("psql -Xq -f $CASES/pg-restore-partitions/schema.sql; pg_dump -Fc -f own.dump").await;
    app.dump_sql("own.sql").await;

    for file in ["own.dump", "own.sql"] {
        app.sql("INSERT INTO readings VALUES (2, 2030)").await;
        app.restore(file, Mode::Default).await;
        assert_eq!(app.sql("TABLE readings").await, "1|2030");
    }
}

#[tokio::test]
async fn an_app_from_heroku_still_finds_its_users_whatever_the_case_of_their_address() {
    let app = App::new().await;
    app.sql(
        "CREATE SCHEMA heroku_ext; CREATE EXTENSION citext SCHEMA heroku_ext;
         CREATE TABLE users (address heroku_ext.citext); INSERT INTO users VALUES ('Cod@example.com')",
    )
    .await;
    app.run("pg_dump -Fc -f heroku.dump").await;

    for _ in 0..2 {
        app.restore("heroku.dump", Mode::Default).await;
        assert_eq!(app.sql("SELECT count(*) FROM users WHERE address = 'cod@example.com'").await, "1");
        assert_eq!(app.sql("SHOW search_path").await, r#""$user", public, heroku_ext"#);
    }
}

#[tokio::test]
async fn a_copy_from_the_bucket_of_another_cluster_is_restored() {
    let app = App::new().await;
    app.sql(SHELVES).await;
    app.run(r#"{ echo '{"settings":[],"rows":{}}'; pg_dump -Fc; } | cat >copy; psql -Xqc 'DELETE FROM shelves'"#).await;

    app.restore("copy", Mode::Default).await;
    assert_eq!(app.sql("TABLE shelves").await, "1|Käse");
}

#[tokio::test]
async fn every_format_is_restored_over_a_changed_table() {
    let app = App::new().await;
    app.run(SCHEMA).await;
    let before = app.contents().await;
    app.run(
        "pg_dump -Fc -f custom; pg_dump -Ft -f tar; pg_dump -Fd -f folder; tar czf folder.tgz folder; pg_dump -f plain
         pg_dump --clean -f clean; pg_dump --create --clean --inserts --quote-all-identifiers -f create",
    )
    .await;

    let files = ["custom", "tar", "folder.tgz", "plain", "clean", "create"].map(|file| (file, Mode::Default));
    for (file, mode) in files.into_iter().chain([("custom", Mode::Parallel), ("tar", Mode::Parallel)]) {
        app.sql("ALTER TABLE shelves ADD number serial UNIQUE; ALTER TYPE mood ADD VALUE 'new'; DROP TABLE remarks")
            .await;
        app.restore(file, mode).await;
        assert_eq!(app.contents().await, before, "{file}, {mode:?}");
    }
}

#[tokio::test]
async fn packed_files_and_files_from_windows_are_restored() {
    let app = App::new().await;
    app.sql(SHELVES).await;
    app.sql("COMMENT ON TABLE shelves IS 'two\nlines'").await;
    let before = app.contents().await;
    app.run(
        r#"pg_dump -f plain; gzip -k plain; sed 's/$/\r/' plain >crlf
           { printf '\xef\xbb\xbf'; cat crlf; } >marked; iconv -f UTF-8 -t UTF-16 crlf >utf-16
           perl -MIO::Compress::Zip=zip -MIO::Compress::Bzip2=bzip2 -e 'zip("plain", "zip"); bzip2("plain", "bzip2")'"#,
    )
    .await;

    for file in ["plain.gz", "zip", "bzip2", "crlf", "marked", "utf-16"] {
        app.sql("DELETE FROM shelves").await;
        app.restore(file, Mode::Default).await;
        assert_eq!(app.contents().await, before, "{file}");
    }
}

#[tokio::test]
async fn objects_that_are_newer_than_the_dump_stay() {
    let app = App::new().await;
    app.run(&format!("{SCHEMA}; pg_dump -Fc -f custom; pg_dump -f plain; {MIGRATION}")).await;
    // These changes are to tables of the dump, so a restore undoes them.
    app.sql("ALTER TABLE shelves DROP n; DELETE FROM remarks").await;
    let before = app.run("pg_dump --schema-only | grep -v 'restrict '").await;

    for (file, mode) in [("custom", Mode::Default), ("plain", Mode::Default), ("custom", Mode::Parallel)] {
        app.sql("UPDATE shelves SET name = 'changed'; INSERT INTO remarks VALUES (2, 2031)").await;
        app.restore(file, mode).await;
        assert_eq!(app.run("pg_dump --schema-only | grep -v 'restrict '").await, before, "{file}, {mode:?}");
        assert_eq!(app.sql("TABLE names; TABLE books; TABLE readings").await, "Käse\n1|1|1\n1|2030\n2|2031");
    }
}

#[tokio::test]
async fn tables_that_are_in_the_way_go_only_with_replace() {
    let app = App::new().await;
    app.sql(&format!("{SHELVES}; CREATE TYPE mood AS ENUM ('well')")).await;
    app.run("pg_dump -Fc -f custom; pg_dump -f plain").await;
    let dumped = app.contents().await;

    let reference = "CREATE TABLE books (shelf int REFERENCES shelves); INSERT INTO shelves VALUES (7); INSERT INTO books VALUES (7)";
    let column =
        "CREATE SCHEMA newer; CREATE EXTENSION hstore; CREATE TABLE newer.days (mood mood); SELECT lo_create(1)";
    for (change, file, mode, obstacle) in [
        (reference, "custom", Mode::Default, "books_shelf_fkey"),
        (column, "plain", Mode::Default, "column mood of table newer.days"),
        (column, "custom", Mode::Parallel, "column mood of table newer.days"),
        ("ALTER TABLE shelves RENAME TO racks", "custom", Mode::Default, "table public.racks owns the sequence"),
    ] {
        app.sql(change).await;
        let changed = app.contents().await;
        app.assert_refused(file, mode, &[obstacle, "--replace"]).await;
        assert_eq!(app.contents().await, changed);

        app.restore(file, Mode::Replace).await;
        assert_eq!(app.contents().await, dumped);
    }
}

#[tokio::test]
async fn damaged_and_wrong_files_are_refused_with_the_reason() {
    let app = App::new().await;
    app.sql(SHELVES).await;
    app.run("pg_dump -Fc -f custom; pg_dump -f plain; pg_dump -Ft -f tar").await;
    app.sql("CREATE TABLE books AS SELECT lo_from_bytea(1, 'large')").await;
    let before = app.contents().await;

    for (command, reason) in [
        (
            "cat $CASES/pg-restore-whole-server/server.sql",
            "a whole server, from pg_dumpall\nDump one database with pg_dump",
        ),
        ("head -c -20 custom", "damaged or not complete"),
        ("head -c 3000 tar", "damaged or not complete"),
        ("gzip <plain | head -c 300", "gzip cannot unpack it"),
        ("head -n -12 plain", "its last line is missing"),
        ("head -c 12 plain", "the dump is empty"),
        ("tar c plain custom", "holds 2 files"),
        ("iconv -f CP437 -t UTF-16 plain", "PowerShell has garbled"),
        ("iconv -f CP437 -t UTF-16 custom", "it was saved as text"),
        ("echo '-- MySQL dump 10.13'", "dump of MySQL"),
        ("echo REDIS0011", "dump of Redis"),
        ("echo '<!DOCTYPE html>'", "this is HTML"),
        ("echo 'Not Found'", "creates nothing"),
        ("head -c 1000 /bin/bash", "neither SQL nor an archive"),
        (r"printf 'BEGIN;\nCREATE TABLE half ();\nCOMMIT;\nSELECT 1/0;'", "division by zero"),
    ] {
        app.run(&format!("{command} >wrong")).await;
        app.assert_refused("wrong", Mode::Replace, &[reason]).await;
    }
    app.run("head -c -20 custom >wrong").await;
    app.assert_refused("wrong", Mode::Parallel, &["damaged or not complete"]).await;
    assert_eq!(app.contents().await, before);
}

#[tokio::test]
async fn a_script_that_renames_a_table_still_finds_it() {
    let app = App::new().await;
    app.sql(SHELVES).await;
    let script = "ALTER TABLE shelves RENAME TO former;\nCREATE TABLE shelves AS SELECT upper('k') FROM former;\n";
    std::fs::write(app.path("script"), script).unwrap();

    app.restore("script", Mode::Default).await;
    assert_eq!(app.sql("TABLE shelves").await, "K");
}

#[tokio::test]
async fn names_with_backslashes_and_quotes_are_restored_whatever_the_role_has_set() {
    let app = App::new().await;
    // In Shift JIS, the last byte of the second name is that of a backslash.
    app.sql(r#"CREATE TABLE "a\'b" AS SELECT 1; CREATE TABLE "表" AS SELECT 2"#).await;
    app.sql("ALTER ROLE CURRENT_USER SET standard_conforming_strings = off").await;
    app.run("pg_dump -Fc -f custom; pg_dump --encoding=SJIS -f plain").await;

    for file in ["custom", "plain"] {
        app.sql(r#"DELETE FROM "a\'b"; DELETE FROM "表""#).await;
        app.restore(file, Mode::Default).await;
        assert_eq!(app.sql(r#"TABLE "a\'b"; TABLE "表""#).await, "1\n2", "{file}");
    }
}

#[tokio::test]
async fn a_script_for_another_schema_leaves_the_table_of_the_same_name() {
    let app = App::new().await;
    app.sql(&format!("{SHELVES}; CREATE SCHEMA archive")).await;
    let write_script = |start: &str| std::fs::write(app.path("script"), format!("{start}\nCREATE TABLE shelves ();\n"));

    for start in [
        "SET search_path=archive;",
        "set local search_path to archive;",
        "SET SCHEMA 'archive';",
        "SELECT set_config('search_path', 'archive', false);",
    ] {
        write_script(start).unwrap();
        app.restore("script", Mode::Default).await;
    }
    write_script("DROP TABLE IF EXISTS archive.shelves; SET search_path = archive;").unwrap();
    app.assert_refused("script", Mode::Default, &["table public.shelves"]).await;

    assert_eq!(app.sql("TABLE public.shelves").await, "1|Käse");
}

#[tokio::test]
async fn a_restore_says_that_it_waits_for_another_connection() {
    let app = App::new().await;
    app.sql(SHELVES).await;
    app.run("pg_dump -Fc -f own.dump").await;
    let mut reader = PgConnection::connect_with(&app.database.options().username(&app.role)).await.unwrap();
    reader.execute("BEGIN; SELECT count(*) FROM shelves").await.unwrap();

    let mut restore = app.restore_job("own.dump", Mode::Default).spawn().unwrap();
    let mut messages = BufReader::new(restore.stderr.take().unwrap()).lines();
    let message = tokio::time::timeout(wait_timeout(), messages.next_line()).await.unwrap().unwrap().unwrap();
    assert!(message.starts_with("Waiting for the transaction of another connection"), "{message}");
    assert!(message.contains("FROM shelves"), "{message}");

    reader.execute("COMMIT").await.unwrap();
    assert!(restore.wait().await.unwrap().success());
}

#[tokio::test]
async fn the_policies_of_another_apps_dump_apply_to_this_app() {
    let (source, target) = (App::new().await, App::new().await);
    source.sql(&format!("{SHELVES}; CREATE POLICY own ON shelves TO CURRENT_USER USING (true)")).await;
    source.run("pg_dump -Fc --no-owner -f custom; pg_dump -f plain").await;
    source.dump_sql("own.sql").await;

    for (file, mode) in
        [("custom", Mode::Default), ("custom", Mode::Parallel), ("plain", Mode::Default), ("own.sql", Mode::Default)]
    {
        target.restore(source.path(file).to_str().unwrap(), mode).await;
        assert_eq!(target.sql("SELECT unnest(roles) FROM pg_policies").await, target.role, "{file}, {mode:?}");
    }
}

#[tokio::test]
async fn the_dump_of_a_server_with_logical_replication_is_restored() {
    let (source, target) = (App::new().await, App::new().await);
    source.sql(SHELVES).await;
    let replication = r#"CREATE PUBLICATION "all changes" FOR ALL TABLES;
        COMMENT ON PUBLICATION "all changes" IS 'for the warehouse';
        CREATE PUBLICATION of_schema FOR TABLES IN SCHEMA public;
        CREATE PUBLICATION "all shelves" FOR TABLE shelves;
        COMMENT ON PUBLICATION "all shelves" IS 'stays';
        CREATE SUBSCRIPTION upstream CONNECTION 'dbname=none' PUBLICATION p WITH (connect = false, slot_name = NONE);
        COMMENT ON SUBSCRIPTION upstream IS 'never started'"#;
    let mut superuser = source.database.connect().await;
    superuser.execute(replication).await.unwrap();
    let name = source.database.options().get_username().to_owned();
    source.run(&format!("export PGUSER={name}; pg_dump -Fc -f custom; pg_dump -f plain")).await;
    // A database with a subscription cannot be dropped.
    superuser.execute("DROP SUBSCRIPTION upstream").await.unwrap();

    for (file, mode) in [("custom", Mode::Default), ("custom", Mode::Parallel), ("plain", Mode::Replace)] {
        let (has_succeeded, messages) = target.try_restore(source.path(file).to_str().unwrap(), mode).await;

        assert!(has_succeeded, "{file}, {mode:?}: {messages}");
        for note in ["Left out: subscriptions", "Left out: the publishing of all tables"] {
            assert_eq!(messages.matches(note).count(), 1, "{file}, {mode:?}: {messages}");
        }
        let comment = "SELECT obj_description(prpubid, 'pg_publication') FROM pg_publication_rel";
        assert_eq!(target.sql(comment).await, "stays");
        assert_eq!(target.sql("SELECT name FROM shelves").await, "Käse");
    }
}
