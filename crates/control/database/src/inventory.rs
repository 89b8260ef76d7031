//! Reads the records about the cluster's data from the controller's tables, in one snapshot.
//!
//! `flynn-host recover` has no controller, and may meet the schema of an earlier release. So this is a query instead of a view, and
//! it does without the tables that the database lacks.

use flynn_types::inventory::DataRecords;
use sqlx::PgConnection;
use sqlx::types::Json;

const RECORDS: &str = include_str!("inventory.sql");

/// Each source of [`RECORDS`] has a name, a table, a query of that table, and the same columns without any row.
const SOURCES: [(&str, &str, &str, &str); 4] = [
    (
        "deletions",
        "deleted_objects",
        "SELECT id, app_id, is_part_of_app, deleted_at FROM deleted_objects WHERE purge_at > now()",
        "NULL::uuid AS id, NULL::uuid AS app_id, false AS is_part_of_app, now() AS deleted_at",
    ),
    ("given_up", "lost_tenants", "SELECT resource_id FROM lost_tenants", "NULL::uuid AS resource_id"),
    (
        "own_copies",
        "backup_copies",
        "SELECT item::text, backup_id, created_at, place,
            coalesce(nullif((contents #>> '{databases,0,size_bytes}')::bigint, 0), size_bytes) AS size_bytes
         FROM backup_copies WHERE state = 'good' AND NOT is_missing",
        "'' AS item, '' AS backup_id, now() AS created_at, NULL::jsonb AS place, 0::bigint AS size_bytes",
    ),
    (
        "archives",
        "stored_backups",
        // Earlier releases lack the column `is_missing`.
        "SELECT id, created_at, place, contents FROM stored_backups backup
         WHERE state = 'good' AND to_jsonb(backup)->>'is_missing' IS DISTINCT FROM 'true'",
        "'' AS id, now() AS created_at, NULL::jsonb AS place, NULL::jsonb AS contents",
    ),
];

/// `sql` is a connection to the controller's database, which may be that of a standby.
pub async fn read(sql: &mut PgConnection) -> sqlx::Result<DataRecords> {
    let present = sqlx::query_scalar("SELECT name FROM unnest($1::text[]) name WHERE to_regclass(name) IS NOT NULL");
    let present: Vec<String> = present.bind(&SOURCES.map(|(_, table, ..)| table)[..]).fetch_all(&mut *sql).await?;

    let mut query = "WITH ".to_owned();
    for (name, table, rows, columns) in SOURCES {
        let rows = if present.iter().any(|it| it == table) { rows } else { &format!("SELECT {columns} WHERE false") };
        query += &format!("{name} AS ({rows}),\n");
    }
    query += RECORDS;

    let Json(records) = sqlx::query_scalar(sqlx::AssertSqlSafe(query)).fetch_one(sql).await?;
    Ok(records)
}
