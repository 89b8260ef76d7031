//! Keeps an index of the archived logs in the bucket, in the steps that [`flynn_backup_plan::logs::index`] chooses.

use std::time::Duration;

use chrono::{DateTime, Utc};
use flynn_background::Outcome;
use flynn_backup_plan::logs::index::{Generation, Step, next_step};
use flynn_core::ApiState;
use flynn_destination::log_index::{Summary, generation_id};
use flynn_destination::{Bucket, streams};
use flynn_store::Result;
use flynn_types::backup::Destination;
use futures_util::TryStreamExt as _;
use sqlx::{PgConnection, Postgres, Transaction};
use tracing::warn;

use crate::exclusive::exclusively;
use crate::{archived_log, logged_databases, queries};

/// A lost cluster loses this time in addition to the pause between two pieces.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// `$1` has the servers whose times have changed, and `$2` the time after which the pieces of each are needed.
const ADDED_ROWS: &str = "SELECT to_jsonb(l)::text FROM archived_logs l WHERE is_base
    UNION ALL SELECT to_jsonb(l)::text FROM unnest($1::text[], $2::timestamptz[]) changed (server, indexed_until)
    JOIN archived_logs l ON l.instance = server AND NOT l.is_base AND l.at > indexed_until";

/// Writes the index until the destination changes.
pub(crate) async fn run(api: ApiState) -> Result<Outcome> {
    let destination = queries::plan(&mut *api.sql().await?).await?.settings.destination;
    let Some(destination) = destination else { return Ok(Outcome::Done) };
    exclusively(&api, "log-index", follow(&api, &destination)).await
}

async fn follow(api: &ApiState, destination: &Destination) -> Result<()> {
    let bucket = Bucket::open(destination)?;
    let mut current: Option<Generation> = None;
    loop {
        // A new destination empties the table. In one snapshot, that never reaches the former destination's index.
        let mut snapshot = flynn_database::begin_with(&api.pool, "BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
        if queries::plan(&mut snapshot).await?.settings.destination.as_ref() != Some(destination) {
            return Ok(());
        }
        let summary = summary(&mut snapshot).await?;

        match (next_step(current.as_ref(), &summary, Utc::now()), &mut current) {
            (Step::Wait, _) => snapshot.commit().await?,
            (Step::Add(changes), Some(last)) => add(&bucket, snapshot, last, summary, changes).await?,
            _ => current = Some(start_generation(&bucket, snapshot, summary).await?),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn summary(sql: &mut PgConnection) -> Result<Summary> {
    let mut summary = Summary { databases: logged_databases::list(sql).await?, ..Summary::default() };

    let servers = sqlx::query_scalar("SELECT DISTINCT instance FROM archived_logs WHERE is_base");
    let servers: Vec<String> = servers.fetch_all(&mut *sql).await?;
    for server in servers {
        let ranges = archived_log::ranges(sql, &server, DateTime::UNIX_EPOCH).await?;
        if !ranges.is_empty() {
            summary.ranges.insert(server, ranges);
        }
    }
    Ok(summary)
}

async fn start_generation(
    bucket: &Bucket,
    mut snapshot: Transaction<'static, Postgres>,
    summary: Summary,
) -> Result<Generation> {
    // The next controller's generation must sort after this one, so the clock is that of the database.
    let (now, writer): (DateTime<Utc>, String) =
        sqlx::query_as("SELECT now(), writer FROM backup_settings").fetch_one(&mut *snapshot).await?;
    let id = generation_id(now, &writer);

    // The rows of many servers do not fit into memory, and the bucket decides how long the statement takes.
    sqlx::raw_sql("SET LOCAL statement_timeout = 0").execute(&mut *snapshot).await?;
    let lines = streams::from_task(|output| async move {
        let mut rows =
            sqlx::query_scalar::<_, String>("SELECT to_jsonb(l)::text FROM archived_logs l").fetch(&mut *snapshot);
        while let Some(row) = rows.try_next().await.map_err(std::io::Error::other)? {
            output.0.send((row + "\n").into()).await.map_err(std::io::Error::other)?;
        }
        Ok(())
    });
    bucket.write_log_index(&id, 0, &summary, lines).await?;

    if let Err(err) = bucket.prune_log_index(&writer).await {
        warn!(%err, "cannot delete an old index of the logs");
    }
    Ok(Generation { id, started_at: Utc::now(), additions: 0, summary })
}

async fn add(
    bucket: &Bucket,
    mut snapshot: Transaction<'static, Postgres>,
    generation: &mut Generation,
    summary: Summary,
    changes: Vec<(String, DateTime<Utc>)>,
) -> Result<()> {
    let (servers, times): (Vec<_>, Vec<_>) = changes.into_iter().unzip();
    let rows: Vec<String> = sqlx::query_scalar(ADDED_ROWS).bind(servers).bind(times).fetch_all(&mut *snapshot).await?;
    snapshot.commit().await?;

    let lines: String = rows.iter().flat_map(|row| [row, "\n"]).collect();
    generation.additions += 1;
    bucket.write_log_index(&generation.id, generation.additions, &summary, streams::from_bytes(lines)).await?;
    generation.summary = summary;
    Ok(())
}
