//! `audit_log`.

use chrono::{DateTime, Utc};
use flynn_types::access::{AuditEntry, AuditKind};
use serde::Deserialize;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::columns::{Columns as _, all};
use crate::draft::Draft;
use crate::error::Result;
use crate::id::AppUuid;

const DEFAULT_COUNT: u32 = 100;
const MAX_COUNT: u32 = 1000;

/// Selects entries. Empty fields select all.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Filter {
    actor: String,
    team: String,
    app: String,
    kind: Option<AuditKind>,
    since: Option<DateTime<Utc>>,
    /// The id of the last entry of the previous page.
    before_id: Option<i64>,
    count: Option<u32>,
}

fn entry(row: &PgRow) -> sqlx::Result<AuditEntry> {
    Ok(AuditEntry {
        id: row.try_get("number")?,
        time: row.time("created_at")?,
        kind: row.parsed("kind")?,
        actor: row.try_get("actor")?,
        token: row.try_get("token")?,
        address: row.try_get("address")?,
        request: row.try_get("request")?,
        team: row.try_get("team")?,
        app: row.try_get("app")?,
        description: row.try_get("description")?,
    })
}

/// Writes the entries of a request. A refused request has touched nothing, so only its first app gets one.
pub async fn write(sql: &mut PgConnection, draft: &Draft) -> Result<()> {
    insert(sql, &draft.entry, draft.app_id.map(AppUuid)).await?;
    if draft.entry.kind == AuditKind::Refusal {
        return Ok(());
    }

    for other in &draft.other_apps {
        let entry = AuditEntry { app: other.name.clone(), team: other.team.clone(), ..draft.entry.clone() };
        insert(sql, &entry, Some(AppUuid(other.id))).await?;
    }
    Ok(())
}

pub async fn insert(sql: &mut PgConnection, entry: &AuditEntry, app_id: Option<AppUuid>) -> Result<()> {
    let mut insert = sqlx::query(
        "INSERT INTO audit_log (app_id, kind, actor, token, address, request, team, app, description, team_id)
         VALUES ($1, $2, left($3, 300), $4, $5, $6, $7, $8, left($9, 10000), (SELECT id FROM teams WHERE name = $7))",
    );
    insert = insert.bind(app_id).bind(entry.kind.as_str());
    // Entries end up on the terminals of administrators.
    for text in
        [&entry.actor, &entry.token, &entry.address, &entry.request, &entry.team, &entry.app, &entry.description]
    {
        insert = insert.bind(text.replace(char::is_control, " "));
    }
    insert.execute(sql).await?;
    Ok(())
}

/// Returns entries, newest first. A `member` gets those of the teams and apps of which they are an admin, and their own. Their
/// own refusals would tell them which objects of others exist. The member gets no entries of `closed_teams`.
pub async fn list(
    sql: &mut PgConnection,
    filter: &Filter,
    member: Option<&str>,
    closed_teams: &[&str],
) -> Result<Vec<AuditEntry>> {
    let rows = sqlx::query(
        "SELECT * FROM audit_log
         WHERE $1 IN ('', actor) AND $2 IN ('', team) AND $3 IN ('', app) AND kind = coalesce($4, kind)
           AND created_at >= coalesce($5, '-infinity') AND team <> ALL($9)
           AND (created_at, number) < (CASE WHEN $6::bigint IS NULL THEN 'infinity'
                                       ELSE (SELECT created_at FROM audit_log WHERE number = $6) END, coalesce($6, 0))
           AND ($7::text IS NULL
             OR (actor = $7 AND (kind <> 'refusal' OR team || app = '')
                 AND created_at >= (SELECT created_at FROM users WHERE email = $7))
             OR team_id IN (SELECT t.id FROM grants JOIN teams t ON t.name = grants.team WHERE email = $7 AND role = 'admin')
             OR (team <> '' AND app_id IN (SELECT app_id FROM grants JOIN apps a USING (app_id)
                 WHERE email = $7 AND role = 'admin' AND coalesce(a.team, '') <> ALL($9))))
         ORDER BY created_at DESC, number DESC LIMIT $8",
    );
    let rows =
        rows.bind(filter.actor.as_str()).bind(&filter.team).bind(&filter.app).bind(filter.kind.map(AuditKind::as_str));
    let count = filter.count.unwrap_or(DEFAULT_COUNT).min(MAX_COUNT);
    let rows = rows.bind(filter.since).bind(filter.before_id).bind(member).bind(i64::from(count)).bind(closed_teams);
    Ok(all(&rows.fetch_all(sql).await?, entry)?)
}
