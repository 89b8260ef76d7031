//! `builds` and `build_output`.

use flynn_types::source::{Build, BuildProgress, LOST_BUILD_ERROR, Source, SourceKind};
use flynn_types::team::TeamLimit;
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

use crate::columns::{Columns as _, all};
use crate::error::Result;
use crate::id::AppUuid;

/// The builds that an app keeps, and the end of the log that each of them keeps.
const MAX_BUILDS: i64 = 20;
const MAX_OUTPUT_BYTES: i64 = 2 << 20;

/// Selects the next queued build: of an app that has no other build ahead of it, and of the team with the fewest running ones.
///
/// `$1` is the default limit of a team. With `$2`, a team gets only its first place.
macro_rules! next_build {
    () => {
        "SELECT b.id FROM builds b JOIN apps a USING (app_id) LEFT JOIN teams t ON t.name = a.team,
           LATERAL (SELECT count(*) AS places FROM builds JOIN apps USING (app_id)
             WHERE team = a.team AND ended_at IS NULL AND state = 'running' AND source->>'kind' <> 'push') taken
         WHERE b.ended_at IS NULL AND b.state = 'queued' AND NOT EXISTS (SELECT FROM builds
             WHERE app_id = b.app_id AND ended_at IS NULL AND (state = 'running' OR created_at < b.created_at))
           AND coalesce(places < CASE WHEN t.limits ? 'builds' THEN (t.limits->>'builds')::bigint ELSE $1 END, true)
           AND (places = 0 OR NOT $2)
         ORDER BY places, b.created_at LIMIT 1"
    };
}

fn build(row: &PgRow) -> sqlx::Result<Build> {
    Ok(Build {
        id: row.id("id")?,
        app: row.id("app_id")?,
        source: row.json("source")?,
        state: row.parsed("state")?,
        author: row.try_get("author")?,
        revision: row.try_get("revision")?,
        message: row.try_get("message")?,
        release: row.try_get("release")?,
        error: row.try_get("error")?,
        created_at: row.time("created_at")?.unwrap_or_default(),
        ended_at: row.time("ended_at")?,
    })
}

/// Newest first.
pub async fn of_app(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<Build>> {
    let rows = sqlx::query("SELECT * FROM builds WHERE app_id = $1 ORDER BY created_at DESC").bind(app_id);
    Ok(all(&rows.fetch_all(sql).await?, build)?)
}

pub async fn get(sql: &mut PgConnection, app_id: AppUuid, id: Uuid) -> Result<Build> {
    Ok(build(
        &sqlx::query("SELECT * FROM builds WHERE app_id = $1 AND id = $2").bind(app_id).bind(id).fetch_one(sql).await?,
    )?)
}

/// Also deletes the app's oldest builds, and those of deleted apps.
pub async fn insert(sql: &mut PgConnection, app_id: AppUuid, source: &Source, author: &str) -> Result<Build> {
    let insert = sqlx::query(
        "WITH old AS (DELETE FROM builds WHERE ended_at IS NOT NULL AND (app_id IN (SELECT app_id FROM apps WHERE deleted_at IS NOT NULL)
           OR id IN (SELECT id FROM builds WHERE app_id = $1 ORDER BY created_at DESC OFFSET $5 - 1)))
         INSERT INTO builds (app_id, source, state, author) VALUES ($1, $2, $3, $4) RETURNING *",
    );
    let state = if source.kind == SourceKind::Push { "running" } else { "queued" };
    Ok(build(&insert.bind(app_id).bind(Json(source)).bind(state).bind(author).bind(MAX_BUILDS).fetch_one(sql).await?)?)
}

/// Marks the next build as running. A reserved place is only for a team without a running build. Call this in a transaction.
pub async fn claim(sql: &mut PgConnection, is_reserved: bool) -> Result<Option<Build>> {
    // Two receivers must not both take a team's last place.
    sqlx::query("SELECT pg_advisory_xact_lock(hashtext('flynn'), hashtext('builds'))").execute(&mut *sql).await?;

    let update = sqlx::query(concat!(
        "UPDATE builds SET state = 'running', seen_at = now() WHERE id = (",
        next_build!(),
        " FOR UPDATE OF b SKIP LOCKED) RETURNING *"
    ));
    let row = update.bind(TeamLimit::Builds.default_value()).bind(is_reserved).fetch_optional(sql).await?;
    Ok(row.as_ref().map(build).transpose()?)
}

/// Fails the builds whose receivers have gone silent. Returns whether a build can start.
///
/// A lost build ends with its last report, so that it does not count as newer than the push that has repeated it.
pub async fn review(sql: &mut PgConnection) -> Result<bool> {
    let query = concat!(
        "WITH lost AS (UPDATE builds SET state = 'failed', ended_at = seen_at, error = $3
           WHERE ended_at IS NULL AND state = 'running' AND seen_at < now() - interval '1 minute')
         SELECT EXISTS (",
        next_build!(),
        ")"
    );
    let query = sqlx::query_scalar(query).bind(TeamLimit::Builds.default_value()).bind(false);
    Ok(query.bind(LOST_BUILD_ERROR).fetch_one(sql).await?)
}

/// A queued build ends at once. The receiver of a running one learns of this with its next report.
pub async fn cancel(sql: &mut PgConnection, id: Uuid) -> Result<()> {
    let update = sqlx::query(
        "UPDATE builds SET is_cancel_requested = true, state = CASE state WHEN 'queued' THEN 'cancelled' ELSE state END,
           ended_at = CASE state WHEN 'queued' THEN now() END WHERE id = $1 AND ended_at IS NULL",
    );
    update.bind(id).execute(sql).await?;
    Ok(())
}

/// Stores a report unless it is a repetition, also for a build that was thought lost. Returns whether to cancel the build.
pub async fn report(sql: &mut PgConnection, id: Uuid, progress: &BuildProgress) -> Result<bool> {
    let update = sqlx::query_scalar(
        "WITH changed AS (
           UPDATE builds SET last_report = $2, seen_at = now(), output_bytes = output_bytes + octet_length($3), state = $4,
             ended_at = CASE WHEN $5 THEN now() END, revision = $6, message = $7, release = $8, error = $9
           WHERE id = $1 AND last_report < $2 RETURNING output_bytes),
         added AS (INSERT INTO build_output SELECT $1, output_bytes, $3 FROM changed WHERE $3 <> ''),
         dropped AS (DELETE FROM build_output WHERE build_id = $1 AND position < (SELECT output_bytes FROM changed) - $10)
         SELECT is_cancel_requested FROM builds WHERE id = $1",
    );
    let BuildProgress { number, output, state, revision, message, release, error } = progress;
    let update = update.bind(id).bind(number).bind(output).bind(state.as_str()).bind(state.has_ended());
    Ok(update.bind(revision).bind(message).bind(release).bind(error).bind(MAX_OUTPUT_BYTES).fetch_one(sql).await?)
}

/// Returns the output after a position, and the position of its end.
pub async fn output(sql: &mut PgConnection, id: Uuid, after: i64) -> Result<(String, i64)> {
    let query = sqlx::query_as(
        "SELECT coalesce(string_agg(text, '' ORDER BY position), ''), coalesce(max(position), $2) FROM build_output
         WHERE build_id = $1 AND position > $2
           AND position <= (SELECT min(position) + 200000 FROM build_output WHERE build_id = $1 AND position > $2)",
    );
    Ok(query.bind(id).bind(after).fetch_one(sql).await?)
}
