//! The background tasks that the controller hands to the worker, as rows of `que_jobs`.
//!
//! Class names and argument fields are a stored format: during an update, workers of two releases read the same rows.

use chrono::{DateTime, Utc};
use flynn_types::controller::{App, AppGarbageCollection, DomainMigration};
use flynn_types::id::{AppId, ReleaseId};
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;
use uuid::Uuid;

/// Serializes to its arguments. [`Task::class`] tells the variants apart.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Task {
    Deployment(DeploymentTask),
    AppDeletion(App),
    AppGarbageCollection(AppGarbageCollection),
    /// Must not hold certificates, because the queue is not encrypted.
    DomainMigration(Box<DomainMigration>),
    ReleaseCleanup(ReleaseCleanup),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DeploymentTask {
    #[serde(rename = "ID")]
    pub id: Uuid,
}

/// Deletes files from the blob store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReleaseCleanup {
    #[serde(rename = "AppID")]
    pub app: AppId,
    /// With an empty id, the worker emits no deletion event.
    #[serde(rename = "ReleaseID")]
    pub release: ReleaseId,
    #[serde(rename = "FileURIs", default)]
    pub files: Option<Vec<String>>,
}

/// The earliest time at which a worker takes a task.
#[derive(Clone, Copy, Debug)]
pub enum Start {
    Now,
    At(DateTime<Utc>),
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidTask {
    #[error("unknown job type: {0:?}")]
    Class(String),
    #[error("invalid job arguments: {0}")]
    Arguments(#[from] serde_json::Error),
}

impl Task {
    pub fn garbage_collection(app: &AppId) -> Self {
        Self::AppGarbageCollection(AppGarbageCollection { app_id: app.to_string(), deleted_releases: None })
    }

    pub fn release_cleanup(app: &str, release: &str, files: Vec<String>) -> Self {
        Self::ReleaseCleanup(ReleaseCleanup {
            app: AppId::new(app),
            release: ReleaseId::new(release),
            files: Some(files),
        })
    }

    pub fn class(&self) -> &'static str {
        match self {
            Self::Deployment(_) => "deployment",
            Self::AppDeletion(_) => "app_deletion",
            Self::AppGarbageCollection(_) => "app_garbage_collection",
            Self::DomainMigration(_) => "domain_migration",
            Self::ReleaseCleanup(_) => "release_cleanup",
        }
    }

    /// Reads the columns `job_class` and `args` of a row.
    pub fn parse(class: &str, args: &str) -> Result<Self, InvalidTask> {
        Ok(match class {
            "deployment" => Self::Deployment(serde_json::from_str(args)?),
            "app_deletion" => Self::AppDeletion(serde_json::from_str(args)?),
            "app_garbage_collection" => Self::AppGarbageCollection(serde_json::from_str(args)?),
            "domain_migration" => Self::DomainMigration(serde_json::from_str(args)?),
            "release_cleanup" => Self::ReleaseCleanup(serde_json::from_str(args)?),
            unknown => return Err(InvalidTask::Class(unknown.to_owned())),
        })
    }

    /// Stores the task. Workers are notified when the transaction commits.
    pub async fn enqueue(&self, sql: &mut PgConnection, start: Start) -> Result<(), sqlx::Error> {
        let args = serde_json::to_string(self).expect("all keys are strings");
        // The database's clock says when a task is due, so it also says what "now" is.
        let run_at = match start {
            Start::Now => None,
            Start::At(time) => Some(time),
        };

        let insert = "INSERT INTO que_jobs (job_class, args, run_at) VALUES ($1, $2::text::json, coalesce($3, now()))";
        sqlx::query(insert).bind(self.class()).bind(args).bind(run_at).execute(&mut *sql).await?;
        self.notify_workers(sql).await
    }

    async fn notify_workers(&self, sql: &mut PgConnection) -> Result<(), sqlx::Error> {
        sqlx::query("SELECT pg_notify('que_jobs', $1)").bind(self.class()).execute(sql).await.map(drop)
    }
}

impl DeploymentTask {
    /// Makes a worker look at the deployment now, whether its task is running, waits for a retry, or was given up.
    pub async fn wake(self, sql: &mut PgConnection) -> Result<(), sqlx::Error> {
        let task = Task::Deployment(self);

        // Searches the text, because other writers may store JSON that PostgreSQL's operators reject.
        let update = "UPDATE que_jobs SET run_at = least(run_at, now())
             WHERE queue = '' AND job_class = $1 AND strpos(args::text, $2) > 0";
        let updated = sqlx::query(update).bind(task.class()).bind(self.id.to_string()).execute(&mut *sql).await?;

        if updated.rows_affected() == 0 { task.enqueue(sql, Start::Now).await } else { task.notify_workers(sql).await }
    }
}
