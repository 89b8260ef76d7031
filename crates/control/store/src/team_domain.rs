//! `team_domains`: the domains that are reserved for teams. All names are canonical.

use sqlx::PgConnection;

use crate::error::Result;

#[derive(Clone)]
pub struct Reservation {
    pub domain: String,
    pub team: String,
}

pub async fn list(sql: &mut PgConnection) -> Result<Vec<Reservation>> {
    let rows: Vec<(String, String)> =
        sqlx::query_as("SELECT domain, team FROM team_domains ORDER BY domain").fetch_all(sql).await?;
    Ok(rows.into_iter().map(|(domain, team)| Reservation { domain, team }).collect())
}

/// Does nothing if any team has this reservation.
pub async fn insert(sql: &mut PgConnection, domain: &str, team: &str) -> Result<()> {
    let insert = sqlx::query("INSERT INTO team_domains (domain, team) VALUES ($1, $2) ON CONFLICT DO NOTHING");
    insert.bind(domain).bind(team).execute(sql).await?;
    Ok(())
}

/// Returns `false` if the team has no such reservation.
pub async fn delete(sql: &mut PgConnection, domain: &str, team: &str) -> Result<bool> {
    let delete = sqlx::query("DELETE FROM team_domains WHERE domain = $1 AND team = $2");
    Ok(delete.bind(domain).bind(team).execute(sql).await?.rows_affected() > 0)
}
