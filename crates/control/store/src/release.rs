//! `releases` and their artifacts.

use std::collections::{BTreeMap, BTreeSet};

use flynn_catalogue::Catalogue;
use flynn_database::encryption::{decrypt_json, encrypt_json};
use flynn_types::access::WithAuthor;
use flynn_types::controller::ProcessType;
use flynn_types::controller::{App, Release};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};

use crate::columns::{self, Columns as _, all};
use crate::error::{Error, Result};
use crate::id::{AppUuid, ArtifactUuid, ReleaseUuid};
use crate::{app, draft};

/// Returns the app's current release, if it has one.
pub async fn current_of(sql: &mut PgConnection, app: &App) -> Result<Option<Release>> {
    match ReleaseUuid::parse(&app.release_id) {
        Ok(id) => Ok(Some(get_including_deleted(sql, id).await?)),
        Err(_) => Ok(None),
    }
}

/// Returns the environment of a system app, which is empty if the cluster lacks the app.
pub async fn system_env(sql: &mut PgConnection, name: &str) -> Result<BTreeMap<String, String>> {
    match app::get(sql, name).await {
        Ok(app) if app.is_system() => Ok(current_of(sql, &app).await?.unwrap_or_default().env),
        Ok(_) | Err(Error::NotFound) => Ok(BTreeMap::new()),
        Err(err) => Err(err),
    }
}

/// A release with the ids of its artifacts, in their order.
macro_rules! select {
    ($condition:literal) => {
        concat!(
            "SELECT r.*, ARRAY(SELECT artifact_id FROM release_artifacts a
                WHERE a.release_id = r.release_id AND a.deleted_at IS NULL ORDER BY index) AS artifact_ids
             FROM releases r WHERE ",
            $condition
        )
    };
}

pub fn release(row: &PgRow) -> sqlx::Result<Release> {
    let artifacts: Vec<ArtifactUuid> = row.try_get("artifact_ids")?;
    let artifact_ids: Vec<_> = artifacts.iter().map(ArtifactUuid::to_string).collect();
    Ok(Release {
        id: row.id("release_id")?,
        app_id: row.optional_id("app_id")?,
        artifact_id: artifact_ids.first().cloned().unwrap_or_default(),
        artifact_ids,
        env: decrypt_json(row, "env")?,
        meta: row.json("meta")?,
        processes: decrypt_json(row, "processes")?,
        created_at: row.time("created_at")?,
    })
}

pub async fn get(sql: &mut PgConnection, id: ReleaseUuid) -> Result<Release> {
    let row = sqlx::query(select!("release_id = $1 AND deleted_at IS NULL")).bind(id).fetch_optional(sql).await?;
    Ok(release(&row.ok_or(Error::NotFound)?)?)
}

/// Includes deleted releases, whose formations may still be stopping.
pub async fn get_including_deleted(sql: &mut PgConnection, id: ReleaseUuid) -> Result<Release> {
    Ok(release(&sqlx::query(select!("release_id = $1")).bind(id).fetch_one(sql).await?)?)
}

pub async fn get_all_including_deleted(sql: &mut PgConnection, ids: &[ReleaseUuid]) -> Result<Vec<Release>> {
    Ok(all(&sqlx::query(select!("release_id = ANY($1)")).bind(ids).fetch_all(sql).await?, release)?)
}

/// Returns a release's process types without decrypting their variables, so that no deployment depends on the cluster's key.
pub async fn process_types(sql: &mut PgConnection, id: ReleaseUuid) -> Result<BTreeMap<String, ProcessType>> {
    let query = "SELECT processes FROM releases WHERE release_id = $1 AND jsonb_typeof(processes) = 'object'";
    let found = sqlx::query_scalar::<_, Json<_>>(query).bind(id).fetch_optional(sql).await?;
    Ok(found.unwrap_or_default().0)
}

pub async fn list(sql: &mut PgConnection) -> Result<Vec<Release>> {
    let rows = sqlx::query(select!("deleted_at IS NULL ORDER BY created_at DESC, release_id"));
    Ok(all(&rows.fetch_all(sql).await?, release)?)
}

/// Returns an app's own releases, and those that it has a formation for.
pub async fn of_app(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<WithAuthor<Release>>> {
    let rows = sqlx::query(select!(
        "deleted_at IS NULL AND release_id IN (SELECT release_id FROM releases WHERE app_id = $1 AND deleted_at IS NULL
           UNION SELECT release_id FROM formations WHERE app_id = $1 AND deleted_at IS NULL)
         ORDER BY created_at DESC, release_id"
    ));
    Ok(all(&rows.bind(app_id).fetch_all(sql).await?, |row| columns::with_author(row, release(row)?))?)
}

/// Whether a release is an app's own, or one that it runs.
pub async fn belongs_to(sql: &mut PgConnection, release_id: ReleaseUuid, app_id: AppUuid) -> Result<bool> {
    let belongs = sqlx::query_scalar(
        "SELECT EXISTS (SELECT FROM releases r WHERE release_id = $1 AND deleted_at IS NULL AND (app_id = $2
            OR EXISTS (SELECT FROM formations f WHERE f.release_id = $1 AND f.app_id = $2)
            OR EXISTS (SELECT FROM apps a WHERE a.release_id = $1 AND a.app_id = $2)))",
    );
    Ok(belongs.bind(release_id).bind(app_id).fetch_one(sql).await?)
}

pub async fn insert(
    sql: &mut PgConnection,
    id: ReleaseUuid,
    app_id: AppUuid,
    new: &Release,
    artifacts: &[ArtifactUuid],
) -> Result<()> {
    let insert = sqlx::query(
        "INSERT INTO releases (release_id, app_id, env, meta, processes, author) VALUES ($1, $2, $3, $4, $5, $6)",
    );
    let insert = insert.bind(id).bind(app_id).bind(encrypt_json("env", &new.env)).bind(Json(&new.meta));
    let insert = insert.bind(encrypt_json("processes", &new.processes));
    insert.bind(draft::author()).execute(&mut *sql).await?;
    let link = sqlx::query(
        "INSERT INTO release_artifacts (release_id, artifact_id, index)
         SELECT $1, id, position - 1 FROM unnest($2::uuid[]) WITH ORDINALITY list (id, position)",
    );
    link.bind(id).bind(artifacts).execute(sql).await?;
    Ok(())
}

/// Sets the time, the author and the history entries of a release to those of another release of its app.
pub async fn take_place_of(sql: &mut PgConnection, id: ReleaseUuid, original: ReleaseUuid) -> Result<()> {
    let update = sqlx::query(
        "WITH entries AS (UPDATE release_history h SET release_id = $1 FROM releases r
                          WHERE r.release_id = $1 AND h.app_id = r.app_id AND h.release_id = $2)
         UPDATE releases SET (created_at, author) = (SELECT created_at, author FROM releases WHERE release_id = $2)
         WHERE release_id = $1",
    );
    update.bind(id).bind(original).execute(sql).await?;
    Ok(())
}

pub async fn is_current(sql: &mut PgConnection, id: ReleaseUuid) -> Result<bool> {
    let current = sqlx::query_scalar("SELECT EXISTS (SELECT FROM apps WHERE release_id = $1)");
    Ok(current.bind(id).fetch_one(sql).await?)
}

/// Deletes a release and its links; returns the artifacts that nothing uses any more, deleted too.
pub async fn delete(sql: &mut PgConnection, id: ReleaseUuid) -> Result<Vec<ArtifactUuid>> {
    let delete = sqlx::query("UPDATE releases SET deleted_at = now() WHERE release_id = $1 AND deleted_at IS NULL");
    delete.bind(id).execute(&mut *sql).await?;
    let unlink = sqlx::query_scalar(
        "UPDATE release_artifacts SET deleted_at = now() WHERE release_id = $1 AND deleted_at IS NULL
         RETURNING artifact_id",
    );
    let unlinked: Vec<ArtifactUuid> = unlink.bind(id).fetch_all(&mut *sql).await?;
    // Locks before checking for uses, so that a release being created keeps its artifacts (`artifact::lock_all`).
    let lock = sqlx::query("SELECT FROM artifacts WHERE artifact_id = ANY($1) ORDER BY artifact_id FOR UPDATE");
    lock.bind(&unlinked).execute(&mut *sql).await?;
    let unused = sqlx::query_scalar(
        "UPDATE artifacts a SET deleted_at = now() WHERE artifact_id = ANY($1) AND deleted_at IS NULL
            AND coalesce(meta->>'flynn.system-image', '') <> 'true'
            AND NOT EXISTS (SELECT FROM release_artifacts r WHERE r.artifact_id = a.artifact_id AND r.deleted_at IS NULL)
         RETURNING artifact_id",
    );
    Ok(unused.bind(unlinked).fetch_all(sql).await?)
}

/// Returns the layers among these that no live artifact uses.
pub async fn unused_layers(sql: &mut PgConnection, layers: &[String]) -> Result<Vec<String>> {
    let unused = sqlx::query_scalar(
        "SELECT id FROM unnest($1::text[]) id WHERE NOT EXISTS (
            SELECT FROM artifacts WHERE deleted_at IS NULL
                AND manifest @> jsonb_build_object('rootfs', jsonb_build_array(jsonb_build_object(
                    'layers', jsonb_build_array(jsonb_build_object('id', id))))))",
    );
    Ok(unused.bind(layers).fetch_all(sql).await?)
}

/// Returns the names and the marked ids of the apps that declare each service in any of their releases. Omits the platform's
/// own services.
pub async fn service_owners(sql: &mut PgConnection) -> sqlx::Result<BTreeMap<String, BTreeSet<String>>> {
    let owners = sqlx::query_as::<_, (String, Vec<String>)>(
        "SELECT service #>> '{}', array_agg(DISTINCT a.name::text) || array_agg(DISTINCT $1 || a.app_id::text)
         FROM (SELECT app_id, processes FROM releases WHERE deleted_at IS NULL
               UNION ALL SELECT a.app_id, processes FROM apps a JOIN releases USING (release_id)) r
         JOIN apps a USING (app_id), jsonb_path_query(r.processes, '$.*.ports[*].service.name') service
         WHERE a.deleted_at IS NULL AND service #>> '{}' <> '' GROUP BY 1",
    );
    let owners = owners.bind(flynn_types::discoverd::OWNER_ID_PREFIX).fetch_all(sql).await?;
    let owners = owners.into_iter().filter(|(service, _)| !Catalogue::own().reserves_service(service));
    Ok(owners.map(|(service, apps)| (service, apps.into_iter().collect())).collect())
}

/// Returns the services that any release of an app declares.
pub async fn services_of(sql: &mut PgConnection, app_id: AppUuid) -> Result<BTreeSet<String>> {
    let services = sqlx::query_scalar::<_, String>(
        "SELECT DISTINCT service #>> '{}' FROM releases, jsonb_path_query(processes, '$.*.ports[*].service.name') service
         WHERE app_id = $1 AND deleted_at IS NULL",
    );
    Ok(services.bind(app_id).fetch_all(sql).await?.into_iter().collect())
}

/// Returns the names in one entry of [`service_owners`], in their order.
pub async fn owners_of_service(sql: &mut PgConnection, service: &str) -> sqlx::Result<Vec<String>> {
    if service.is_empty() || Catalogue::own().reserves_service(service) {
        return Ok(Vec::new());
    }
    let owners = sqlx::query_scalar(
        "WITH declaring AS (SELECT app_id, release_id, deleted_at FROM releases
           WHERE jsonb_path_query_array(processes, '$.*.ports[*].service.name') ? $1)
         SELECT name::text FROM apps WHERE deleted_at IS NULL
           AND (app_id = ANY(ARRAY(SELECT app_id FROM declaring WHERE deleted_at IS NULL))
             OR release_id = ANY(ARRAY(SELECT release_id FROM declaring)))
         ORDER BY 1",
    );
    owners.bind(service).fetch_all(sql).await
}
