//! The facts about a tenant that `pg_dump` leaves out: the settings of its database and role, and the counts of its rows.

use std::collections::BTreeMap;

use flynn_types::backup::DumpHeader;
use serde::Serialize;
use sqlx::{AssertSqlSafe, Executor as _, PgConnection};

use crate::catalog;

/// Returns the header, without counts, of the role `$1` and the database `$2`.
pub(crate) const SETTINGS: &str = include_str!("dump_header/settings.sql");

/// Returns the `SET` clause for the name `$1` and the value `$2`. Only `search_path` is stored as a list of quoted names.
///
/// Returns nothing for a setting that only a superuser may change: a backup is not trusted with those.
const CLAUSE: &str = r#"SELECT format('SET %I TO %s', $1, CASE WHEN $1 = 'search_path' THEN (
        SELECT coalesce(string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), item[2])), ', '), quote_literal(''))
        FROM regexp_matches($2, '"((?:[^"]|"")*)"|([^", ]+)', 'g') item
    ) ELSE quote_literal($2) END)
    WHERE coalesce((SELECT context = 'user' FROM pg_settings WHERE lower(name) = lower($1)), $1 LIKE '%.%')"#;

/// Returns each table with one of its columns. Extensions bring their own tables, and a standby has no rows of unlogged ones.
const TABLES: &str = "SELECT c.oid::regclass::text, coalesce((
        SELECT format('(%I)', attname) FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attlen < 0, attnum LIMIT 1), '')
    FROM pg_class c WHERE relkind = 'r' AND relpersistence <> 't' AND c.oid >= 16384
        AND NOT (relpersistence = 'u' AND pg_is_in_recovery())
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')";

const LACKS_UNLOGGED_ROWS: &str =
    "SELECT pg_is_in_recovery() AND EXISTS (SELECT FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u')";

/// The first line of a dump.
#[derive(Serialize)]
struct Line<'a> {
    /// Comes first, because the controller looks for it only at the start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    lacks_unlogged_rows: bool,
    #[serde(flatten)]
    header: &'a DumpHeader,
}

/// Returns the header as a line of JSON, which also says if this server is a standby that lacks some of the database's rows.
pub(crate) async fn to_line(sql: &mut PgConnection, header: &DumpHeader) -> sqlx::Result<String> {
    let lacks_unlogged_rows = sqlx::query_scalar(LACKS_UNLOGGED_ROWS).fetch_one(sql).await?;
    let json = serde_json::to_string(&Line { lacks_unlogged_rows, header });
    Ok(json.map_err(|err| sqlx::Error::Encode(err.into()))? + "\n")
}

pub async fn read(sql: &mut PgConnection, user: &str, database: &str) -> sqlx::Result<DumpHeader> {
    let json: String = sqlx::query_scalar(SETTINGS).bind(user).bind(database).fetch_one(sql).await?;
    serde_json::from_str(&json).map_err(|err| sqlx::Error::Decode(err.into()))
}

/// Applies the settings. Both names must be safe between double quotes.
pub async fn apply(sql: &mut PgConnection, user: &str, database: &str, header: &DumpHeader) -> sqlx::Result<()> {
    for setting in &header.settings {
        let clause = sqlx::query_scalar::<_, String>(CLAUSE).bind(&setting.name).bind(&setting.value);
        let Some(clause) = clause.fetch_optional(&mut *sql).await? else { continue };
        let object = match (setting.of_role, setting.of_database) {
            (true, true) => format!(r#"ROLE "{user}" IN DATABASE "{database}""#),
            (true, false) => format!(r#"ROLE "{user}""#),
            (false, _) => format!(r#"DATABASE "{database}""#),
        };
        catalog::change(sql, &format!("ALTER {object} {clause}")).await?;
    }
    Ok(())
}

/// Counts in the transaction that shares its snapshot with a running dump.
pub async fn count_rows(sql: &mut PgConnection) -> sqlx::Result<BTreeMap<String, u64>> {
    let tables: Vec<(String, String)> = sqlx::query_as(TABLES).fetch_all(&mut *sql).await?;
    sql.execute("SAVEPOINT counting").await?;

    let mut rows = BTreeMap::new();
    for (table, column) in tables {
        // Planning a `count(*)` would run the app's functions in index expressions as the superuser.
        match sql.execute(AssertSqlSafe(format!("COPY {table} {column} TO '/dev/null'"))).await {
            Ok(done) => drop(rows.insert(table, done.rows_affected())),
            // A migration waits for the dump's lock, or has changed the table after a short dump. The table stays uncounted.
            Err(sqlx::Error::Database(err)) if matches!(err.code().as_deref(), Some("55P03" | "42P01" | "42703")) => {}
            Err(err) => return Err(err),
        }
        sql.execute("ROLLBACK TO counting").await?;
    }
    Ok(rows)
}
