//! Changes roles and databases while other sessions do the same.
//!
//! PostgreSQL does not queue two changes to one row of its catalogs: the later one fails. The enforcement of quotas changes
//! the role of a tenant at any time, and an app may change its own.

use sqlx::{AssertSqlSafe, Executor as _, PgConnection};

/// Each failure means that another change has committed, and a pass of the quotas makes at most three to a role.
const MAX_ATTEMPTS: usize = 10;

/// Runs a statement such as `ALTER ROLE`, and repeats it if another session changed the same row first. The connection must
/// not be in a transaction.
pub async fn change(sql: &mut PgConnection, statement: &str) -> sqlx::Result<()> {
    let mut attempt = 1;
    loop {
        // No pause is needed, because the statement fails only after the other transaction has ended.
        match sql.execute(AssertSqlSafe(statement.to_owned())).await {
            Err(err) if is_conflict(&err) && attempt < MAX_ATTEMPTS => attempt += 1,
            result => return result.map(drop),
        }
    }
}

fn is_conflict(err: &sqlx::Error) -> bool {
    let Some(err) = err.as_database_error() else { return false };

    // This internal error has no code of its own, and is never translated.
    let both_updated = err.message().starts_with("tuple concurrently ");
    // All settings of a role share one row, which the first of them inserts.
    let both_inserted = err.is_unique_violation() && err.table() == Some("pg_db_role_setting");
    both_updated || both_inserted
}
