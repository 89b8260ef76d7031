//! Finds the data that only the lost hosts had.
//!
//! Neither the controller nor the blob store serves without a writable database, so this reads their tables.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use sqlx::PgConnection;

/// Jobs of the platform replicate their volumes.
const VOLUMES: &str = "SELECT apps.name, format('the volume %s of %s on %s; the job starts with an empty volume', path, job_type, host_id)
    FROM volumes JOIN apps USING (app_id)
    WHERE host_id = ANY ($1) AND state = 'created' AND NOT delete_on_stop
        AND (decommissioned_at IS NULL OR decommissioned_at > now() - make_interval(secs => $2))
        AND apps.deleted_at IS NULL AND apps.name NOT IN ('postgres', 'blobstore')";

/// The common start of the names of a git repository's files, and of a layer and its description.
const GROUP_PATTERN: &str = "^/repos/.{36}|^.*/layers/[^.]*";

/// A group is useless without any one of its files. The files that are really lost come last, so that an interrupted deletion
/// finds the group again.
const FILES: &str = "WITH lost AS (
        SELECT name FROM files WHERE deleted_at IS NULL AND backend IN (SELECT backend FROM volumes) AND NOT EXISTS (
            SELECT FROM copies JOIN volumes USING (volume_id) WHERE content_id = external_id AND state = 'whole' AND host <> ALL ($1)
        )
    )
    SELECT name FROM files WHERE deleted_at IS NULL
        AND coalesce(substring(name FROM $2), name) IN (SELECT coalesce(substring(name FROM $2), name) FROM lost)
    ORDER BY name IN (SELECT name FROM lost)";

/// A file is named after the id of its app or of its layer.
const CODE: &str = "WITH lost AS (SELECT unnest($1::text[]) AS file)
    SELECT name, 'its git repository; the next git push sends it again' FROM apps
    WHERE deleted_at IS NULL AND app_id::text IN (SELECT substring(file FROM '^/repos/(.{36})') FROM lost)
    UNION
    SELECT apps.name, CASE WHEN releases.release_id = apps.release_id
        THEN 'its code; push it again' ELSE 'the code of earlier releases' END
    FROM apps JOIN releases USING (app_id) JOIN release_artifacts ON release_artifacts.release_id = releases.release_id
        JOIN artifacts USING (artifact_id), jsonb_path_query(manifest, '$.rootfs[*].layers[*].id') layer
    WHERE apps.deleted_at IS NULL AND releases.deleted_at IS NULL
        AND layer #>> '{}' IN (SELECT substring(file FROM '/layers/([^./]*)') FROM lost)";

#[derive(Debug, Default)]
pub struct Losses {
    /// Descriptions by the name of the app.
    by_app: BTreeMap<String, BTreeSet<String>>,
    /// The names of the blob store's files that cannot be used any more.
    pub(crate) files: Vec<String>,
}

impl Losses {
    /// Also lists the volumes that the cluster has given up within `recent`, as it does during the recovery.
    pub(crate) async fn find_volumes(
        &mut self,
        controller: &mut PgConnection,
        lost_hosts: &BTreeSet<&str>,
        recent: Duration,
    ) -> sqlx::Result<()> {
        self.add(
            sqlx::query_as(VOLUMES)
                .bind(Vec::from_iter(lost_hosts.clone()))
                .bind(recent.as_secs_f64())
                .fetch_all(controller)
                .await?,
        );
        Ok(())
    }

    pub(crate) async fn find_code(
        &mut self,
        controller: &mut PgConnection,
        blobstore: &mut PgConnection,
        lost_hosts: &BTreeSet<&str>,
    ) -> sqlx::Result<()> {
        self.files = sqlx::query_scalar(FILES)
            .bind(Vec::from_iter(lost_hosts.clone()))
            .bind(GROUP_PATTERN)
            .fetch_all(blobstore)
            .await?;
        let rows = sqlx::query_as(CODE).bind(&self.files).fetch_all(controller).await?;
        self.add(rows);
        Ok(())
    }

    pub(crate) async fn find_databases(&mut self, controller: &mut PgConnection) -> sqlx::Result<()> {
        let apps = flynn_database::owners::by_role(controller).await?.into_values().flat_map(|owner| owner.apps);
        self.add(apps.map(|app| (app, "perhaps the latest rows of its database".to_owned())).collect());
        Ok(())
    }

    fn add(&mut self, losses: Vec<(String, String)>) {
        for (app, loss) in losses {
            self.by_app.entry(app).or_default().insert(loss);
        }
    }
}

impl fmt::Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.by_app.is_empty() {
            return writeln!(f, "No app loses code, volumes or rows.");
        }
        writeln!(f, "These apps lose data:")?;
        for (app, losses) in &self.by_app {
            for loss in losses {
                writeln!(f, "  {app}: {loss}")?;
            }
        }
        Ok(())
    }
}
