//! The role with which workers use this database. Migration 1220 limits what that role may write.

use sqlx::{Connection as _, PgConnection};

use crate::Result;

const GRANTS: &str = include_str!("worker_role.sql");

pub async fn exists(sql: &mut PgConnection, role: &str) -> Result<bool> {
    let query = sqlx::query_scalar("SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = $1)");
    Ok(query.bind(role).fetch_one(sql).await?)
}

/// Grants an existing role the privileges that the workers of this version need.
pub async fn grant(sql: &mut PgConnection, role: &str) -> Result<()> {
    let mut transaction = sql.begin().await?;

    // PostgreSQL fails one of two grants that change a table at the same time.
    let prepare = "SELECT pg_advisory_xact_lock(hashtext('flynn'), hashtext('worker-role')), set_config('flynn.worker', $1, true)";
    sqlx::query(prepare).bind(role).execute(&mut *transaction).await?;
    sqlx::raw_sql(GRANTS).execute(&mut *transaction).await?;

    Ok(transaction.commit().await?)
}
