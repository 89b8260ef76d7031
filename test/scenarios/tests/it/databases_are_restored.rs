//! Dumps of apps' databases, in both formats, over databases that have changed since.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{CommandOutput, Platform, User, busybox_file};

/// Part of it belongs to the server's owner (`uuid-ossp`), part to the app. Names are as odd as PostgreSQL allows.
const TABLES: &str = r#"
CREATE EXTENSION hstore;
CREATE SCHEMA "other one";
CREATE TYPE mood AS ENUM ('well', 'not so well');
CREATE TABLE "Fish; DROP" (id uuid PRIMARY KEY DEFAULT uuid_generate_v4(), "a ""b""" hstore, mood mood DEFAULT 'well');
CREATE TABLE "other one"."line
break" (n int GENERATED ALWAYS AS IDENTITY, fish uuid REFERENCES "Fish; DROP", text text);
COMMENT ON TABLE "Fish; DROP" IS 'kept';
INSERT INTO "Fish; DROP" ("a ""b""") VALUES ('a=>1'), ('b=>"c d"');
INSERT INTO "other one"."line
break" (fish, text) SELECT id, E'COMMIT;\n\\.\n' FROM "Fish; DROP";
CREATE VIEW seen AS SELECT count(*) FROM "Fish; DROP";
SELECT lo_from_bytea(4242, 'large');
"#;

/// One line with all that [`TABLES`] made.
const ALL: &str = r#"SELECT (SELECT count FROM seen), (SELECT string_agg("a ""b"""::text, ',' ORDER BY 1) FROM "Fish; DROP"),
(SELECT string_agg(n || text, ',' ORDER BY n) FROM "other one"."line
break"), convert_from(lo_get(4242), 'UTF8'), obj_description('"Fish; DROP"'::regclass)"#;

/// Changes made after the dump: to rows, tables and a large object.
const CHANGES: &str = r#"
DELETE FROM "other one"."line
break";
UPDATE "Fish; DROP" SET "a ""b""" = 'changed=>yes';
SELECT lo_put(4242, 5, ' and changed');
CREATE TABLE IF NOT EXISTS stays (n int);
"#;

#[test]
fn users_restore_the_databases_of_their_apps() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    let image = busybox_file().display().to_string();
    for words in [
        &["create", "-r", "", "fish"][..],
        &["-a", "fish", "release", "add", &image],
        &["-a", "fish", "resource", "add", "postgres"],
    ] {
        let output = user.flynn(words.iter().copied()).unwrap();
        assert_eq!(output.status, 0, "{words:?}: {output:?}");
    }
    dumps_are_restored_over_what_is_there(&user, "fish");
}

fn dumps_are_restored_over_what_is_there(user: &User<'_>, app: &str) {
    let flynn = |words: &[&str], input: &[u8]| user.flynn_with([&["-a", app, "pg"], words].concat(), input).unwrap();
    let sql = |text: &str| {
        let output = flynn(&["psql", "--", "-qAtX", "-v", "ON_ERROR_STOP=1"], text.as_bytes());
        assert_eq!(output.status, 0, "{text}: {output:?}");
        output.text()
    };
    let succeeds = |output: CommandOutput| assert_eq!((output.status, output.text().as_str()), (0, ""), "{output:?}");
    sql(TABLES);
    let all = sql(ALL);
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    for file in ["a.sql", "a.dump"] {
        succeeds(flynn(&["dump", "-q", "-f", &path(file)], b""));
    }
    let dump = flynn(&["dump", "-q"], b"").stdout;
    let as_sql = std::fs::read(path("a.sql")).unwrap();
    assert!(dump.starts_with(b"PGDMP"), "scripts pass standard output to pg_restore");
    assert!(as_sql.starts_with(b"--\n-- PostgreSQL database dump\n"));
    let gzip = |bytes: &[u8]| {
        use std::io::Write as _;
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(bytes).unwrap();
        gzip.finish().unwrap()
    };
    for (words, input) in [
        (&["restore", "-q", "-f", &path("a.sql")][..], Vec::new()),
        (&["restore", "-q", "-f", &path("a.dump")], Vec::new()),
        (&["restore", "-q"], as_sql.clone()),
        (&["restore", "-q"], dump.clone()),
        (&["restore", "-q"], gzip(&as_sql)),
        (&["restore", "-q", "-j", "2"], gzip(&dump)),
    ] {
        sql(CHANGES);
        assert_ne!(sql(ALL), all);
        succeeds(flynn(words, &input));
        assert_eq!(sql(ALL), all, "{words:?}");
        assert_eq!(sql("SELECT count(*) FROM stays"), "0\n");
    }

    // A restore is atomic, even with a conflicting object or a truncated dump.
    sql(CHANGES);
    let changed = sql(ALL);
    sql(r#"CREATE TABLE "in the way" (mood mood)"#);
    let half = as_sql[..as_sql.len() * 3 / 4].to_vec();
    for (input, reason) in [
        (&as_sql, r#"column mood of table public."in the way""#),
        (&dump, "add --replace"),
        (&half, "the dump is not complete"),
        (&gzip(&as_sql)[..1000].to_vec(), "unexpected end of file"),
        (&b"CREATE TABLE new (n int); INSERT INTO old VALUES (1);".to_vec(), "INSERT INTO old VALUES (1);"),
    ] {
        let failed = flynn(&["restore", "-q"], input);
        assert!(failed.status != 0 && failed.stderr.contains(reason), "{reason}: {failed:?}");
        assert!(failed.stderr.contains("Nothing was restored: the database is as it was."), "{failed:?}");
        assert_eq!(sql(ALL), changed);
    }
    assert_eq!(sql("SELECT to_regclass('new') IS NULL"), "t\n");
    let nothing = flynn(&["restore", "-q"], b"");
    assert!(nothing.status == 1 && nothing.stderr.contains("the dump is empty"), "{nothing:?}");

    succeeds(flynn(&["restore", "-q", "--replace"], &dump));
    assert_eq!(sql(ALL), all);
    assert_eq!(sql("SELECT to_regclass('stays') IS NULL"), "t\n");
}
