//! The rows of previews and seeds.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_store::preview::Request;
use flynn_store::{AppUuid, Columns as _, Result, all};
use flynn_types::preview::{self, PreviewSettings, PreviewState};
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

#[derive(Clone)]
pub(crate) struct StoredPreview {
    pub(crate) id: Uuid,
    pub(crate) name: String,
    pub(crate) team: String,
    pub(crate) git_url: String,
    pub(crate) version: i64,
    pub(crate) request: Request,
    pub(crate) approved_commit: String,
    pub(crate) is_closed: bool,
    pub(crate) requested_at: DateTime<Utc>,
    pub(crate) app_id: Option<AppUuid>,
    pub(crate) app_name: String,
    pub(crate) progress: Progress,
}

/// The work that the task has done for a preview. Only the task writes it. It is a stored format.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// The version of the request that the state is about.
    pub(crate) version: i64,
    pub(crate) state: PreviewState,
    pub(crate) detail: String,
    pub(crate) url: String,
    pub(crate) operation_id: Option<Uuid>,
    pub(crate) is_set_up: bool,
    pub(crate) build_id: Option<Uuid>,
    /// The project that the preview's app belongs to. Other crates read this key.
    pub(crate) project_id: Option<Uuid>,
    /// The operation that plans that project for the present version.
    pub(crate) plan_id: Option<Uuid>,
    /// The project's newest apply before that plan. It stays the newest if the commit changes nothing.
    pub(crate) earlier_apply: Option<(Uuid, Uuid)>,
    /// The commit and the state that were last sent to the provider.
    pub(crate) reported: String,
    pub(crate) reported_at: DateTime<Utc>,
    pub(crate) status_error: String,
}

#[derive(Default)]
pub(crate) struct StoredSeed {
    pub(crate) id: Uuid,
    pub(crate) team: String,
    pub(crate) mask: String,
    /// `None` after a failure.
    pub(crate) app_id: Option<AppUuid>,
    pub(crate) operation_id: Option<Uuid>,
    pub(crate) is_ready: bool,
    pub(crate) is_stale: bool,
    pub(crate) error: String,
    pub(crate) created_at: DateTime<Utc>,
}

impl StoredPreview {
    /// A pull request is fetched by its commit, because its branch may have moved since the approval.
    pub(crate) fn reference(&self) -> String {
        match self.request.number {
            Some(_) => self.request.commit.clone(),
            None => format!("refs/heads/{}", self.request.branch),
        }
    }

    /// Returns the variables that tell the preview about itself.
    pub(crate) fn own_variables(&self) -> BTreeMap<String, String> {
        let host = self.progress.url.split('/').nth(2).unwrap_or_default().to_owned();
        let env = [
            ("FLYNN_PREVIEW_HOST", &host),
            ("FLYNN_PREVIEW", &self.name),
            ("FLYNN_PREVIEW_URL", &self.progress.url),
            ("FLYNN_PREVIEW_BRANCH", &self.request.branch),
        ];
        env.map(|(name, value)| (name.to_owned(), value.clone())).into()
    }

    pub(crate) fn expires_at(&self, settings: &PreviewSettings) -> DateTime<Utc> {
        self.requested_at + TimeDelta::days(settings.days.into())
    }

    pub(crate) async fn save(&self, sql: &mut PgConnection) -> Result<()> {
        let update = sqlx::query("UPDATE previews SET app_id = $2, progress = $3 WHERE id = $1");
        update.bind(self.id).bind(self.app_id).bind(Json(&self.progress)).execute(sql).await?;
        Ok(())
    }

    /// Returns `false` if a newer request has come since the row was read.
    pub(crate) async fn close(&self, sql: &mut PgConnection) -> Result<bool> {
        let update = sqlx::query("UPDATE previews SET is_closed = true WHERE id = $1 AND version = $2");
        Ok(update.bind(self.id).bind(self.version).execute(sql).await?.rows_affected() > 0)
    }

    /// Approves the commit that the row had when it was read, and has it built.
    pub(crate) async fn approve(&self, sql: &mut PgConnection) -> Result<()> {
        let update = sqlx::query(
            "UPDATE previews SET approved_commit = $2, version = version + 1, requested_at = now() WHERE id = $1",
        );
        update.bind(self.id).bind(&self.request.commit).execute(sql).await?;
        Ok(())
    }
}

impl StoredSeed {
    pub(crate) fn is_in_progress(&self) -> bool {
        !self.is_ready && self.error.is_empty()
    }

    pub(crate) async fn save(&self, sql: &mut PgConnection, parent: AppUuid) -> Result<()> {
        let upsert = sqlx::query(
            "INSERT INTO preview_seeds (id, parent_id, team, mask, app_id, operation_id, is_ready, error)
             VALUES ($1, $2, $3, $4, $5, $6, $7, $8)
             ON CONFLICT (id) DO UPDATE SET app_id = $5, is_ready = $7, error = $8, is_stale = preview_seeds.is_stale OR $9",
        );
        let upsert = upsert.bind(self.id).bind(parent).bind(&self.team).bind(&self.mask);
        let upsert = upsert.bind(self.app_id).bind(self.operation_id).bind(self.is_ready).bind(&self.error);
        upsert.bind(self.is_stale).execute(sql).await?;
        Ok(())
    }

    pub(crate) async fn delete(&self, sql: &mut PgConnection) -> Result<()> {
        sqlx::query("DELETE FROM preview_seeds WHERE id = $1").bind(self.id).execute(sql).await?;
        Ok(())
    }
}

/// Returns the apps for which there may be work. Also forgets the requests that were closed too long ago for a late event.
pub(crate) async fn parents(sql: &mut PgConnection) -> Result<Vec<AppUuid>> {
    let select = sqlx::query_scalar(
        "WITH forgotten AS (DELETE FROM previews WHERE is_closed AND app_id IS NULL AND requested_at < now() - interval '3 days')
         SELECT parent_id FROM previews WHERE NOT is_closed OR app_id IS NOT NULL
         UNION SELECT parent_id FROM preview_seeds
         UNION SELECT app_id FROM apps WHERE deleted_at IS NULL AND meta ? $1
           AND app_id IN (SELECT app_id FROM repositories UNION SELECT id FROM project_apps)",
    );
    Ok(select.bind(preview::SETTINGS).fetch_all(sql).await?)
}

/// Oldest first. A closed preview is listed until its app is gone.
pub(crate) async fn previews(sql: &mut PgConnection, parent: AppUuid) -> Result<Vec<StoredPreview>> {
    let select = sqlx::query(
        "SELECT p.*, a.name::text AS app_name FROM previews p LEFT JOIN apps a USING (app_id)
         WHERE parent_id = $1 AND (NOT is_closed OR app_id IS NOT NULL) ORDER BY p.created_at",
    );
    Ok(all(&select.bind(parent).fetch_all(sql).await?, |row| {
        Ok(StoredPreview {
            id: row.try_get("id")?,
            name: row.try_get("name")?,
            team: row.try_get("team")?,
            git_url: row.try_get("git_url")?,
            version: row.try_get("version")?,
            request: row.try_get::<Json<_>, _>("request")?.0,
            approved_commit: row.try_get("approved_commit")?,
            is_closed: row.try_get("is_closed")?,
            requested_at: row.try_get("requested_at")?,
            app_id: row.try_get("app_id")?,
            app_name: row.or_default("app_name")?,
            progress: row.try_get::<Json<_>, _>("progress")?.0,
        })
    })?)
}

/// Newest first.
pub(crate) async fn seeds(sql: &mut PgConnection, parent: AppUuid) -> Result<Vec<StoredSeed>> {
    let select = sqlx::query("SELECT * FROM preview_seeds WHERE parent_id = $1 ORDER BY created_at DESC");
    Ok(all(&select.bind(parent).fetch_all(sql).await?, |row| {
        Ok(StoredSeed {
            id: row.try_get("id")?,
            team: row.try_get("team")?,
            mask: row.try_get("mask")?,
            app_id: row.try_get("app_id")?,
            operation_id: row.try_get("operation_id")?,
            is_ready: row.try_get("is_ready")?,
            is_stale: row.try_get("is_stale")?,
            error: row.try_get("error")?,
            created_at: row.try_get("created_at")?,
        })
    })?)
}

/// A refresh that is under way is new enough.
pub(crate) async fn mark_seeds_stale(sql: &mut PgConnection, parent: AppUuid) -> Result<()> {
    let update =
        sqlx::query("UPDATE preview_seeds SET is_stale = true WHERE parent_id = $1 AND (is_ready OR error <> '')");
    update.bind(parent).execute(sql).await?;
    Ok(())
}

pub(crate) async fn count_seeds_in_progress(sql: &mut PgConnection) -> Result<i64> {
    Ok(sqlx::query_scalar("SELECT count(*) FROM preview_seeds WHERE NOT is_ready AND error = ''")
        .fetch_one(sql)
        .await?)
}
