//! `managed_certificates`. Each change gives a row a higher revision (migration 1010).

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use flynn_database::encryption::{decrypt_text, encrypt_text};
use flynn_types::acme::{AcmeRecord, ManagedCertificate, ManagedCertificateStatus};
use flynn_types::router::Certificate;
use serde_json::Value;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{PgConnection, Postgres, Row as _};
use uuid::Uuid;

use crate::columns::{Columns as _, all};
use crate::error::{Error, Result};

/// The name in the database, and on the wire.
pub fn status_name(status: ManagedCertificateStatus) -> &'static str {
    match status {
        ManagedCertificateStatus::None => "",
        ManagedCertificateStatus::Pending => "pending",
        ManagedCertificateStatus::Issued => "issued",
        ManagedCertificateStatus::Failed => "failed",
        ManagedCertificateStatus::Renewing => "renewing",
    }
}

fn certificate(row: &PgRow) -> sqlx::Result<ManagedCertificate> {
    use ManagedCertificateStatus::{Failed, Issued, Pending, Renewing};
    let status: String = row.try_get("status")?;
    let time = |column| row.time(column).map(Option::unwrap_or_default);
    Ok(ManagedCertificate {
        id: row.id("id")?,
        domain: row.try_get("domain")?,
        route_id: row.id("route_id")?,
        status: [Pending, Issued, Failed, Renewing]
            .into_iter()
            .find(|variant| status_name(*variant) == status)
            .unwrap_or(Pending),
        cert: row.or_default("cert")?,
        key: decrypt_text(row, "key")?,
        expires_at: time("expires_at")?,
        last_error: row.or_default("last_error")?,
        last_error_at: time("last_error_at")?,
        created_at: time("created_at")?,
        updated_at: time("updated_at")?,
        ..ManagedCertificate::default()
    })
}

/// All, newest first.
pub async fn list(sql: &mut PgConnection) -> Result<Vec<ManagedCertificate>> {
    let rows = sqlx::query("SELECT * FROM managed_certificates WHERE deleted_at IS NULL ORDER BY created_at DESC, id");
    Ok(all(&rows.fetch_all(sql).await?, certificate)?)
}

/// Returns the certificates that changed since a time, oldest change first.
pub async fn since(sql: &mut PgConnection, since: DateTime<Utc>) -> Result<Vec<ManagedCertificate>> {
    let rows = sqlx::query(
        "SELECT * FROM managed_certificates WHERE deleted_at IS NULL AND updated_at >= $1 ORDER BY updated_at, id",
    );
    Ok(all(&rows.bind(since).fetch_all(sql).await?, certificate)?)
}

pub async fn get(sql: &mut PgConnection, id: Uuid) -> Result<ManagedCertificate> {
    let row = sqlx::query("SELECT * FROM managed_certificates WHERE id = $1 AND deleted_at IS NULL").bind(id);
    Ok(certificate(&row.fetch_optional(sql).await?.ok_or(Error::NotFound)?)?)
}

/// Assigns a domain's certificate to a route. A new one is pending, an issued one is kept while it is valid, and a
/// failed one is retried immediately.
pub async fn attach(sql: &mut PgConnection, route_id: Uuid, domain: &str) -> Result<ManagedCertificate> {
    let upsert = sqlx::query(
        "INSERT INTO managed_certificates AS m (domain, route_id) VALUES ($1, $2)
         ON CONFLICT (domain) WHERE deleted_at IS NULL DO UPDATE SET route_id = excluded.route_id, updated_at = now(),
            status = CASE WHEN m.status IN ('issued', 'renewing') AND m.expires_at > now() AND m.cert IS NOT NULL
                THEN m.status ELSE 'pending' END,
            notes = m.notes - 'failure', last_error = NULL, last_error_at = NULL
         RETURNING *",
    );
    Ok(certificate(&upsert.bind(domain).bind(route_id).fetch_one(sql).await?)?)
}

/// Has the failed orders of a zone, or of all zones, repeated at once, and returns their certificates. Their errors go now, because no router writes
/// the record again if a wildcard makes the order unnecessary.
pub async fn retry_failed(sql: &mut PgConnection, zone: Option<&str>) -> Result<Vec<ManagedCertificate>> {
    let update = sqlx::query(
        "UPDATE managed_certificates SET notes = notes - 'failure', last_error = NULL, last_error_at = NULL,
            updated_at = now(), status = CASE status WHEN 'failed' THEN 'pending' ELSE status END
         WHERE deleted_at IS NULL AND notes ? 'failure'
           AND ($1 IS NULL OR right('.' || domain, length($1) + 1) = '.' || $1) RETURNING *",
    );
    Ok(all(&update.bind(zone).fetch_all(sql).await?, certificate)?)
}

pub async fn is_named_by_route(sql: &mut PgConnection, domain: &str) -> Result<bool> {
    let select = sqlx::query_scalar(
        "SELECT EXISTS (SELECT FROM http_routes WHERE deleted_at IS NULL AND lower(rtrim(managed_certificate_domain, '.')) = $1)",
    );
    Ok(select.bind(domain).fetch_one(sql).await?)
}

/// Binds the parameters `$2` to `$7` of an update.
fn bind_fields<'q>(
    update: Query<'q, Postgres, PgArguments>,
    new: &ManagedCertificate,
) -> Query<'q, Postgres, PgArguments> {
    let update = update.bind(status_name(new.status)).bind(&new.cert).bind(encrypt_text(&new.key));
    update.bind(new.expires_at.0).bind(&new.last_error).bind(new.last_error_at.0)
}

/// Updates a certificate for a client other than our routers, which does not know the routers' own fields.
pub async fn update(sql: &mut PgConnection, id: Uuid, new: &ManagedCertificate) -> Result<ManagedCertificate> {
    let update = sqlx::query(
        "UPDATE managed_certificates SET status = $2, cert = nullif($3, ''), key = nullif($4, ''), expires_at = $5,
            last_error = nullif($6, ''), last_error_at = $7, notes = NULL, updated_at = now()
         WHERE id = $1 AND deleted_at IS NULL RETURNING *",
    );
    let row = bind_fields(update.bind(id), new).fetch_optional(sql).await?;
    Ok(certificate(&row.ok_or(Error::NotFound)?)?)
}

/// Returns the unexpired certificates of these domains, in the form that routes use.
pub async fn presented(sql: &mut PgConnection, domains: &[String]) -> Result<BTreeMap<String, Certificate>> {
    let rows = sqlx::query(
        "SELECT * FROM managed_certificates
         WHERE domain = ANY ($1) AND deleted_at IS NULL AND cert IS NOT NULL AND key IS NOT NULL AND expires_at > now()",
    );
    let certificates = all(&rows.bind(domains).fetch_all(sql).await?, certificate)?;
    let presented = certificates.into_iter().map(|managed| {
        let ManagedCertificate { id, domain, cert, key, created_at, updated_at, .. } = managed;
        (domain, Certificate { id, cert, key, created_at, updated_at, ..Certificate::default() })
    });
    Ok(presented.collect())
}

fn record(row: &PgRow) -> sqlx::Result<AcmeRecord> {
    Ok(AcmeRecord {
        certificate: certificate(row)?,
        notes: row.json("notes")?,
        challenge: row.json("challenge")?,
        revision: row.try_get("revision")?,
        deleted: row.time("deleted_at")?.is_some(),
    })
}

/// The highest revision there is; 0 without any.
pub async fn newest_revision(sql: &mut PgConnection) -> Result<i64> {
    Ok(sqlx::query_scalar("SELECT coalesce(max(revision), 0) FROM managed_certificates").fetch_one(sql).await?)
}

/// The first records after a revision, also deleted ones unless it is 0.
pub async fn records(sql: &mut PgConnection, after: i64, limit: i64) -> Result<Vec<AcmeRecord>> {
    let rows = sqlx::query(
        "SELECT * FROM managed_certificates WHERE revision > $1 AND (deleted_at IS NULL OR $1 > 0)
         ORDER BY revision LIMIT $2",
    );
    Ok(all(&rows.bind(after).bind(limit).fetch_all(sql).await?, record)?)
}

/// Stores the certificate and the notes of the router that holds the lease.
pub async fn record_order(
    sql: &mut PgConnection,
    domain: &str,
    new: &ManagedCertificate,
    notes: &Value,
) -> Result<AcmeRecord> {
    let update = sqlx::query(
        "UPDATE managed_certificates SET status = $2, cert = nullif($3, ''), key = nullif($4, ''), expires_at = $5,
            last_error = nullif($6, ''), last_error_at = $7, notes = $8, updated_at = now()
         WHERE domain = $1 AND deleted_at IS NULL RETURNING *",
    );
    let update = bind_fields(update.bind(domain), new).bind(notes);
    Ok(record(&update.fetch_optional(sql).await?.ok_or(Error::NotFound)?)?)
}

/// Sets or clears the ACME challenge that routers serve for a domain.
pub async fn set_challenge(sql: &mut PgConnection, domain: &str, challenge: Option<&Value>) -> Result<AcmeRecord> {
    let update = sqlx::query(
        "UPDATE managed_certificates SET challenge = $2 WHERE domain = $1 AND deleted_at IS NULL RETURNING *",
    );
    let row = update.bind(domain).bind(challenge).fetch_optional(sql).await?;
    Ok(record(&row.ok_or(Error::NotFound)?)?)
}

/// Deletes a domain's record unless a route names it. The caller holds the lock of all routes.
pub async fn delete(sql: &mut PgConnection, domain: &str) -> Result<Option<AcmeRecord>> {
    let update = sqlx::query(
        "UPDATE managed_certificates SET deleted_at = now(), challenge = NULL
         WHERE domain = $1 AND deleted_at IS NULL AND NOT EXISTS (
            SELECT FROM http_routes WHERE deleted_at IS NULL AND lower(rtrim(managed_certificate_domain, '.')) = $1
         ) RETURNING *",
    );
    Ok(update.bind(domain).fetch_optional(sql).await?.map(|row| record(&row)).transpose()?)
}
