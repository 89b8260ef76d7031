//! `artifacts` and their links in `release_artifacts`.

use flynn_types::image::Artifact;
use flynn_types::image::artifact_meta::BUILDS_OF;
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};

use crate::columns::{Columns as _, all};
use crate::error::{Error, Result};
use crate::id::{AppUuid, ArtifactUuid};

fn artifact(row: &PgRow) -> sqlx::Result<Artifact> {
    Ok(Artifact {
        id: row.id("artifact_id")?,
        kind: row.try_get("type")?,
        uri: row.try_get("uri")?,
        meta: row.json("meta")?,
        manifest: row.json("manifest")?,
        hashes: row.json("hashes")?,
        size: row.or_default("size")?,
        layer_url_template: row.or_default("layer_url_template")?,
        created_at: row.time("created_at")?,
    })
}

pub async fn list(sql: &mut PgConnection) -> Result<Vec<Artifact>> {
    let rows = sqlx::query("SELECT * FROM artifacts WHERE deleted_at IS NULL ORDER BY created_at DESC, artifact_id");
    Ok(all(&rows.fetch_all(sql).await?, artifact)?)
}

pub async fn get(sql: &mut PgConnection, id: ArtifactUuid) -> Result<Artifact> {
    let row = sqlx::query("SELECT * FROM artifacts WHERE artifact_id = $1 AND deleted_at IS NULL").bind(id);
    Ok(artifact(&row.fetch_optional(sql).await?.ok_or(Error::NotFound)?)?)
}

/// Returns the artifacts that exist, in the order of `ids`.
pub async fn get_all(sql: &mut PgConnection, ids: &[ArtifactUuid]) -> Result<Vec<Artifact>> {
    let rows = sqlx::query(
        "SELECT a.* FROM unnest($1::uuid[]) WITH ORDINALITY wanted (id, position)
         JOIN artifacts a ON a.artifact_id = wanted.id AND a.deleted_at IS NULL ORDER BY position",
    );
    Ok(all(&rows.bind(ids).fetch_all(sql).await?, artifact)?)
}

/// The live artifact of this type at this address.
pub async fn find(sql: &mut PgConnection, kind: &str, uri: &str) -> Result<Option<Artifact>> {
    let row = sqlx::query("SELECT * FROM artifacts WHERE type = $1 AND uri = $2 AND deleted_at IS NULL");
    Ok(row.bind(kind).bind(uri).fetch_optional(sql).await?.as_ref().map(artifact).transpose()?)
}

/// Inserts an artifact, or returns the existing one with the same type and URI.
pub async fn insert(sql: &mut PgConnection, new: &Artifact, id: ArtifactUuid) -> Result<Artifact> {
    let insert = sqlx::query(
        "INSERT INTO artifacts (artifact_id, type, uri, meta, manifest, hashes, size, layer_url_template)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8)
         ON CONFLICT (type, uri) WHERE deleted_at IS NULL DO NOTHING RETURNING *",
    );
    let insert = insert.bind(id).bind(&new.kind).bind(&new.uri).bind(Json(&new.meta));
    let insert = insert.bind(new.manifest.as_ref().map(Json)).bind(Json(&new.hashes));
    let row = insert.bind(new.size).bind(&new.layer_url_template).fetch_optional(&mut *sql).await?;
    match row {
        Some(row) => Ok(artifact(&row)?),
        None => find(sql, &new.kind, &new.uri).await?.ok_or(Error::NotFound),
    }
}

pub async fn get_all_including_deleted(sql: &mut PgConnection, ids: &[ArtifactUuid]) -> Result<Vec<Artifact>> {
    let rows = sqlx::query("SELECT * FROM artifacts WHERE artifact_id = ANY($1)").bind(ids);
    Ok(all(&rows.fetch_all(sql).await?, artifact)?)
}

/// Deletes and returns an app's build artifacts. Keeps `except`, and those that a release uses.
pub async fn delete_build_artifacts(
    sql: &mut PgConnection,
    app_id: AppUuid,
    except: Option<ArtifactUuid>,
) -> Result<Vec<Artifact>> {
    let rows = sqlx::query(
        "UPDATE artifacts a SET deleted_at = now()
         WHERE meta @> jsonb_build_object($1::text, $2::text) AND deleted_at IS NULL AND artifact_id IS DISTINCT FROM $3
            AND NOT EXISTS (SELECT FROM release_artifacts r WHERE r.artifact_id = a.artifact_id AND r.deleted_at IS NULL)
         RETURNING *",
    );
    Ok(all(&rows.bind(BUILDS_OF).bind(app_id.to_string()).bind(except).fetch_all(sql).await?, artifact)?)
}

/// Returns the ids that exist, and blocks their deletion until the transaction ends.
pub async fn lock_all(sql: &mut PgConnection, ids: &[ArtifactUuid]) -> Result<Vec<ArtifactUuid>> {
    let rows = sqlx::query_scalar(
        "SELECT artifact_id FROM artifacts WHERE artifact_id = ANY($1) AND deleted_at IS NULL FOR SHARE",
    );
    Ok(rows.bind(ids).fetch_all(sql).await?)
}

/// Returns the artifacts that have this layer at this address.
pub async fn with_layer(sql: &mut PgConnection, url_template: &str, layer: &str) -> Result<Vec<ArtifactUuid>> {
    let query =
        "SELECT artifact_id FROM artifacts WHERE deleted_at IS NULL AND layer_url_template = $1 AND manifest @> $2";
    let part = serde_json::json!({ "rootfs": [{ "layers": [{ "id": layer }] }] });
    Ok(sqlx::query_scalar(query).bind(url_template).bind(Json(part)).fetch_all(sql).await?)
}

pub async fn record_upload(sql: &mut PgConnection, id: ArtifactUuid, uploader: &str) -> Result<()> {
    let insert = sqlx::query("INSERT INTO artifact_uploads VALUES ($1, $2) ON CONFLICT DO NOTHING");
    insert.bind(id).bind(uploader).execute(sql).await?;
    Ok(())
}

pub async fn is_upload_of(sql: &mut PgConnection, id: ArtifactUuid, uploader: &str) -> Result<bool> {
    let query = "SELECT EXISTS (SELECT FROM artifact_uploads WHERE artifact_id = $1 AND uploader = $2)";
    Ok(sqlx::query_scalar(query).bind(id).bind(uploader).fetch_one(sql).await?)
}
