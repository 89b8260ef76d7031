//! The queries of the autoscaler.

use std::collections::BTreeMap;

use flynn_store::{self as store, AppUuid, Columns as _, Result};
use flynn_types::controller::{App, Processes};
use flynn_types::scaling::{AUTOSCALE_PREFIX, Autoscale, ScalingSettings};
use sqlx::{PgConnection, Row as _};

/// A process type with a rule.
pub(crate) struct Subject {
    pub(crate) app: App,
    pub(crate) kind: String,
    pub(crate) rule: Autoscale,
    /// During a deployment, the count at which that aims.
    pub(crate) count: u32,
    pub(crate) services: Vec<String>,
    /// The ids of the jobs that are up.
    pub(crate) jobs: Vec<String>,
    /// `None` if the last report is too old.
    pub(crate) queue_length: Option<i64>,
    pub(crate) problem: String,
}

pub(crate) async fn subjects(sql: &mut PgConnection) -> Result<Vec<Subject>> {
    let mut subjects = Vec::new();
    for row in sqlx::query(include_str!("subjects.sql")).bind(AUTOSCALE_PREFIX).fetch_all(sql).await? {
        let app = store::app::app(&row)?;
        let kind: String = row.try_get("kind")?;
        let rule = ScalingSettings::of(&app.meta).autoscale.remove(&kind);
        let Some(rule) = rule.filter(|_| !app.is_system()) else { continue };

        let counts: Processes = row.json("counts")?;
        subjects.push(Subject {
            count: count_of(&counts, &kind),
            services: row.try_get("services")?,
            jobs: row.try_get("jobs")?,
            queue_length: row.try_get("queue_length")?,
            problem: row.or_default("problem")?,
            app,
            kind,
            rule,
        });
    }
    Ok(subjects)
}

pub(crate) fn count_of(counts: &Processes, kind: &str) -> u32 {
    counts.get(kind).and_then(|count| u32::try_from(*count).ok()).unwrap_or(0)
}

pub(crate) async fn set_queue_length(sql: &mut PgConnection, app_id: AppUuid, kind: &str, length: u32) -> Result<()> {
    let upsert = sqlx::query(
        "INSERT INTO autoscaled_types VALUES ($1, $2, $3, now())
         ON CONFLICT (app_id, process_type) DO UPDATE SET queue_length = $3, queue_reported_at = now()",
    );
    upsert.bind(app_id).bind(kind).bind(i64::from(length)).execute(sql).await?;
    Ok(())
}

pub(crate) async fn set_problem(sql: &mut PgConnection, app_id: AppUuid, kind: &str, problem: &str) -> Result<()> {
    let upsert = sqlx::query(
        "INSERT INTO autoscaled_types (app_id, process_type, problem) VALUES ($1, $2, $3)
         ON CONFLICT (app_id, process_type) DO UPDATE SET problem = $3",
    );
    upsert.bind(app_id).bind(kind).bind(problem).execute(sql).await?;
    Ok(())
}

/// By process type.
pub(crate) async fn problems(sql: &mut PgConnection, app_id: AppUuid) -> Result<BTreeMap<String, String>> {
    let select =
        sqlx::query_as("SELECT process_type, problem FROM autoscaled_types WHERE app_id = $1 AND problem <> ''");
    Ok(select.bind(app_id).fetch_all(sql).await?.into_iter().collect())
}

/// Whether somebody may be waiting for a scale request that changes another process type than these.
pub(crate) async fn is_scaling_others(sql: &mut PgConnection, app: &App, kinds: &[&str]) -> Result<bool> {
    let select = sqlx::query_scalar(
        "SELECT EXISTS (SELECT FROM scale_requests WHERE app_id = $1::uuid AND release_id = $2::uuid AND state = 'pending'
           AND created_at > now() - interval '30 seconds' AND nullif(new_processes, 'null') - $3::text[] <> '{}')",
    );
    Ok(select.bind(&app.id).bind(&app.release_id).bind(kinds).fetch_one(sql).await?)
}
