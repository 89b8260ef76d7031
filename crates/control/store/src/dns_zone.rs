//! `dns_zones`. All names are canonical.

use flynn_database::encryption::{decrypt_json, encrypt_json};
use flynn_types::setup::DnsZone;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::columns::all;
use crate::error::Result;

fn zone(row: &PgRow) -> sqlx::Result<DnsZone> {
    Ok(DnsZone {
        name: row.try_get("name")?,
        provider: row.try_get("provider")?,
        env: decrypt_json(row, "env")?,
        name_servers: row.try_get("name_servers")?,
    })
}

pub async fn list(sql: &mut PgConnection) -> Result<Vec<DnsZone>> {
    Ok(all(&sqlx::query("SELECT * FROM dns_zones ORDER BY name").fetch_all(sql).await?, zone)?)
}

/// Returns the innermost zone that has this name.
pub async fn containing(sql: &mut PgConnection, domain: &str) -> Result<Option<DnsZone>> {
    let select = sqlx::query(
        "SELECT * FROM dns_zones WHERE right('.' || $1, length(name) + 1) = '.' || name ORDER BY length(name) DESC LIMIT 1",
    );
    Ok(select.bind(domain).fetch_optional(sql).await?.as_ref().map(zone).transpose()?)
}

pub async fn set(sql: &mut PgConnection, zone: &DnsZone) -> Result<()> {
    let upsert = sqlx::query(
        "INSERT INTO dns_zones (name, provider, env, name_servers) VALUES ($1, $2, $3, $4)
         ON CONFLICT (name) DO UPDATE SET provider = $2, env = $3, name_servers = $4",
    );
    let upsert = upsert.bind(&zone.name).bind(&zone.provider).bind(encrypt_json("env", &zone.env));
    upsert.bind(&zone.name_servers).execute(sql).await?;
    Ok(())
}

/// Returns `false` if there is no such zone.
pub async fn delete(sql: &mut PgConnection, name: &str) -> Result<bool> {
    Ok(sqlx::query("DELETE FROM dns_zones WHERE name = $1").bind(name).execute(sql).await?.rows_affected() > 0)
}
