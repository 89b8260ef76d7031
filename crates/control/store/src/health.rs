//! Queries that tell how apps are doing. Each reads all the apps at once, so that a list of 500 needs no 500 queries.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::controller::{HistoryEntry, Processes, ReleaseStatus};
use flynn_types::notification::{Problem, Topic};
use flynn_types::overview::{AppHealth, AppSummary, JobCounts, TimelineEntry, TimelineKind};
use flynn_types::scaling::SLEEP_AFTER;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::access;
use crate::columns::{Columns as _, all};
use crate::error::Result;
use crate::id::AppUuid;

/// Joins each job `j` that the scheduler started as a replacement with the job `p` that had ended, and says why it ended.
macro_rules! with_predecessor {
    ($select:literal, $rest:literal) => {
        concat!(
            $select,
            " FROM job_cache j JOIN apps a USING (app_id) JOIN LATERAL (
                SELECT cluster_id, updated_at - created_at AS lifetime,
                  concat_ws('.', process_type, meta->>'flynn-job-number')
                    || coalesce(' failed: ' || nullif(host_error, ''), ' exited with status ' || exit_status, ' ended') AS cause
                FROM job_cache WHERE app_id = j.app_id AND release_id = j.release_id AND process_type = j.process_type
                  AND created_at < j.created_at AND meta->>'flynn-job-number' IS NOT DISTINCT FROM j.meta->>'flynn-job-number'
                ORDER BY created_at DESC LIMIT 1) p ON j.restarts > 0 ",
            $rest
        )
    };
}

/// Returns the apps with a job that was restarted this often in a row, and has not yet run for long.
pub async fn crashing(sql: &mut PgConnection, min_restarts: i32) -> Result<Vec<Problem>> {
    // An app that crashes every few minutes has not recovered each time that it runs for one. Nor has one that has fallen
    // asleep between two crashes, so the last job of a sleeping type counts too.
    let rows = sqlx::query(with_predecessor!(
        "SELECT DISTINCT ON (a.app_id) a.*, a.app_id::text AS subject, a.name || ' is crashing' AS title, p.cause AS detail",
        "WHERE j.release_id = a.release_id AND a.deleted_at IS NULL AND j.restarts >= $1
           AND j.job_id IN (
             SELECT job_id FROM job_cache WHERE state IN ('pending', 'blocked', 'starting', 'up')
             UNION ALL SELECT last.job_id FROM apps sleeper JOIN formations f USING (app_id, release_id),
               jsonb_each_text(nullif(f.processes, 'null')) AS counts (kind, desired),
               LATERAL (SELECT * FROM job_cache WHERE app_id = sleeper.app_id AND process_type = kind
                        ORDER BY state IN ('pending', 'blocked', 'starting', 'up') DESC, updated_at DESC LIMIT 1) last
             WHERE sleeper.meta ? $2 AND desired <> '0' AND last.restarts > 1 AND last.updated_at - last.created_at < '1 minute')
           AND (j.state <> 'up' OR now() - j.updated_at < greatest('1 minute',
                CASE WHEN j.restarts > 1 THEN least(2 * p.lifetime, '10 minutes') END))
         ORDER BY a.app_id, j.created_at DESC"
    ));
    problems(&rows.bind(min_restarts).bind(SLEEP_AFTER).fetch_all(sql).await?, Topic::AppCrashing)
}

/// Returns the apps whose last build or deployment has failed.
pub async fn failed_deploys(sql: &mut PgConnection) -> Result<Vec<Problem>> {
    let rows = sqlx::query(
        "SELECT a.*, a.app_id::text AS subject, 'The last deploy of ' || a.name || ' failed' AS title, detail FROM apps a, LATERAL (
           (SELECT finished_at, failure AS detail FROM deployments
            WHERE app_id = a.app_id AND finished_at IS NOT NULL AND cancelled_at IS NULL ORDER BY finished_at DESC LIMIT 1)
           UNION ALL (SELECT ended_at, nullif(error, '') FROM builds
            WHERE app_id = a.app_id AND state IN ('succeeded', 'failed') ORDER BY created_at DESC LIMIT 1)
           ORDER BY 1 DESC LIMIT 1) last
         WHERE a.deleted_at IS NULL AND detail IS NOT NULL",
    );
    problems(&rows.fetch_all(sql).await?, Topic::DeployFailed)
}

/// Returns the schedules whose last run has failed.
pub async fn failed_schedules(sql: &mut PgConnection) -> Result<Vec<Problem>> {
    let rows = sqlx::query(
        "SELECT a.*, a.app_id || '/' || s.number AS subject, reason AS detail,
           format('The scheduled job %s of %s failed', s.number, a.name) AS title
         FROM schedules s JOIN apps a USING (app_id), LATERAL (SELECT state, reason FROM scheduled_runs
           WHERE app_id = s.app_id AND number = s.number AND state IN ('succeeded', 'failed') ORDER BY due_at DESC LIMIT 1) last
         WHERE a.deleted_at IS NULL AND state = 'failed'",
    );
    problems(&rows.fetch_all(sql).await?, Topic::ScheduleFailed)
}

/// Returns the databases and volumes whose last copy is not good. The reason may quote rows, so only its summary is included.
pub async fn failed_backups(sql: &mut PgConnection) -> Result<Vec<Problem>> {
    let rows = sqlx::query(
        "SELECT a.*, a.app_id || '/' || item AS subject, format('The last backup of %s is not good', description) AS title,
           format('Reason: %s. Type flynn -a %s backup to see more.', split_part(reason, ': ', 1), a.name) AS detail
         FROM backup_problems JOIN apps a USING (app_id)",
    );
    problems(&rows.fetch_all(sql).await?, Topic::NoBackup)
}

fn problems(rows: &[PgRow], topic: Topic) -> Result<Vec<Problem>> {
    Ok(all(rows, |row| {
        let owned = access::owned(row)?;
        // Further lines quote the app's output, which does not belong in a chat.
        let detail = format!("{:.500}", row.try_get::<&str, _>("detail")?.lines().next().unwrap_or_default());
        Ok(Problem {
            topic,
            subject: row.try_get("subject")?,
            app: owned.app.name,
            team: owned.team,
            title: row.try_get("title")?,
            detail,
        })
    })?)
}

/// Returns the part of the apps' summaries that concerns releases, jobs and routes, by id.
pub async fn summaries(
    sql: &mut PgConnection,
    ids: &[AppUuid],
    cluster_domain: &str,
) -> Result<BTreeMap<String, AppSummary>> {
    let rows =
        sqlx::query(include_str!("app_summaries.sql")).bind(ids).bind(cluster_domain).fetch_all(&mut *sql).await?;
    let mut asleep = sleeping_types(sql, ids).await?;
    let mut summaries = BTreeMap::new();
    for row in &rows {
        let id = row.id("app_id")?;
        let summary = summary(row, &asleep.remove(&id).unwrap_or_default())?;
        summaries.insert(id, summary);
    }

    for problem in crashing(sql, 1).await? {
        if let Some(summary) = summaries.get_mut(&problem.subject) {
            summary.problem = problem.detail;
            if summary.health != AppHealth::Deploying {
                summary.health = AppHealth::Crashing;
            }
        }
    }
    Ok(summaries)
}

/// Returns the sleeping process types by the app's id. For a type that is awake, the scheduler records at least a pending job.
pub async fn sleeping_types(sql: &mut PgConnection, ids: &[AppUuid]) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let select = sqlx::query_as::<_, (String, Vec<String>)>(
        "SELECT a.app_id::text, array_agg(kind) FROM apps a JOIN formations f USING (app_id, release_id)
           JOIN releases r USING (release_id), jsonb_each_text(nullif(f.processes, 'null')) AS counts (kind, desired)
         WHERE a.app_id = ANY($1) AND a.meta ? $2 AND desired <> '0' AND r.processes->kind->>'service' <> ''
           AND NOT EXISTS (SELECT FROM job_cache j WHERE j.app_id = a.app_id AND j.process_type = kind
                             AND j.state IN ('pending', 'blocked', 'starting', 'up'))
         GROUP BY 1",
    );
    let rows = select.bind(ids).bind(SLEEP_AFTER).fetch_all(sql).await?;
    Ok(rows.into_iter().map(|(id, kinds)| (id, kinds.into_iter().collect())).collect())
}

/// A sleeping app is healthy: released clients know no other word, and their users must not be alarmed.
fn summary(row: &PgRow, asleep: &BTreeSet<String>) -> sqlx::Result<AppSummary> {
    let (desired, running): (Processes, Processes) = (row.json("desired")?, row.json("running")?);
    let mut processes = BTreeMap::new();
    for kind in row.try_get::<Vec<String>, _>("process_types")? {
        let [desired, running] = [&desired, &running].map(|counts| counts.get(&kind).copied().unwrap_or_default());
        processes.insert(kind, JobCounts { desired, running });
    }

    let health = if row.try_get("is_deploying")? {
        AppHealth::Deploying
    } else if row.try_get("is_building")? {
        AppHealth::Building
    } else if !row.try_get("has_code")? {
        AppHealth::Empty
    } else if processes.values().all(|counts| counts.desired == 0) {
        AppHealth::Stopped
    } else if processes.iter().any(|(kind, counts)| counts.running < counts.desired && !asleep.contains(kind)) {
        AppHealth::Starting
    } else {
        AppHealth::Healthy
    };

    let release = row.optional_id("release_id")?;
    let last_deploy = HistoryEntry {
        number: row.or_default("number")?,
        release_id: release.clone(),
        description: row.or_default("description")?,
        status: ReleaseStatus::Current,
        author: row.or_default("author")?,
        created_at: row.time("deployed_at")?,
    };
    Ok(AppSummary {
        health,
        problem: row.or_default("blocked_by")?,
        url: row.or_default("url")?,
        release,
        processes,
        last_deploy: Some(last_deploy).filter(|entry| entry.number > 0),
        ..AppSummary::default()
    })
}

/// Returns an app's last crashes.
pub async fn crashes(sql: &mut PgConnection, app_id: AppUuid, count: i64) -> Result<Vec<TimelineEntry>> {
    let rows = sqlx::query(with_predecessor!(
        "SELECT j.created_at, 'crash' AS kind, p.cause AS text, '' AS author, p.cluster_id AS object_id",
        "WHERE j.app_id = $1 ORDER BY j.created_at DESC LIMIT $2"
    ));
    Ok(all(&rows.bind(app_id).bind(count).fetch_all(sql).await?, timeline_entry)?)
}

/// Returns the last changes in an app's audit log, except for those that its history and its builds show.
pub async fn changes(sql: &mut PgConnection, app_id: AppUuid, count: i64) -> Result<Vec<TimelineEntry>> {
    let rows = sqlx::query(
        "SELECT created_at, CASE WHEN request LIKE '%/restart' THEN 'restart' ELSE 'change' END AS kind, description AS text,
           actor AS author, '' AS object_id
         FROM audit_log WHERE app_id = $1 AND kind = 'change' AND token <> 'gitreceive'
           AND request !~ ' (/releases|/apps/[^/]+/(deploy|release|promotion|builds|jobs/[^/]+/attach))$'
         ORDER BY created_at DESC LIMIT $2",
    );
    Ok(all(&rows.bind(app_id).bind(count).fetch_all(sql).await?, timeline_entry)?)
}

fn timeline_entry(row: &PgRow) -> sqlx::Result<TimelineEntry> {
    let kind = row.parsed("kind")?;
    Ok(TimelineEntry {
        time: row.time("created_at")?.unwrap_or_default(),
        kind,
        text: row.try_get("text")?,
        author: row.try_get("author")?,
        is_failure: kind == TimelineKind::Crash,
        object_id: row.try_get("object_id")?,
    })
}
