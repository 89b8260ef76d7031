//! Applies schema migrations, one process at a time.

use sqlx::{Connection as _, PgConnection, raw_sql};

/// Runs `work` under an advisory lock, so that other processes wait. Do not reuse the connection afterwards: its
/// timeouts are removed.
///
/// The lock also covers creating the migrations table, because concurrent `CREATE TABLE IF NOT EXISTS` can fail.
pub async fn migrate_alone<E: From<sqlx::Error>>(
    connection: &mut PgConnection,
    work: impl AsyncFnOnce(&mut PgConnection) -> Result<(), E>,
) -> Result<(), E> {
    // Migrating a large database can take long.
    raw_sql("SET statement_timeout = 0; SET lock_timeout = 0; SET idle_in_transaction_session_timeout = 0")
        .execute(&mut *connection)
        .await?;
    raw_sql("SELECT pg_advisory_lock(hashtext('flynn'), hashtext('migrations'))").execute(&mut *connection).await?;
    raw_sql("CREATE TABLE IF NOT EXISTS schema_migrations (id bigint PRIMARY KEY)").execute(&mut *connection).await?;
    let done = work(&mut *connection).await;
    let unlock = raw_sql("SELECT pg_advisory_unlock(hashtext('flynn'), hashtext('migrations'))");
    // A connection that broke has lost its locks.
    let unlocked = unlock.execute(connection).await.map(drop);
    done.and_then(|()| Ok(unlocked?))
}

/// Applies a migration unless the database has it, and records all ids of `recorded`. Notifies listeners on
/// `schema_migrations`, which reconnect because their prepared statements may be stale.
pub async fn apply_migration(
    connection: &mut PgConnection,
    recorded: std::ops::RangeInclusive<i64>,
    sql: &'static str,
) -> Result<(), sqlx::Error> {
    let from = *recorded.start();
    let to = *recorded.end();
    let mut transaction = connection.begin().await?;
    // Versions that do not know the advisory lock take this one.
    raw_sql("LOCK TABLE schema_migrations IN EXCLUSIVE MODE").execute(&mut *transaction).await?;
    let existing = sqlx::query("SELECT FROM schema_migrations WHERE id = $1").bind(to);
    if existing.fetch_optional(&mut *transaction).await?.is_some() {
        return transaction.rollback().await; // a dropped transaction keeps its lock for a while
    }
    raw_sql(sql).execute(&mut *transaction).await?;
    let insert = sqlx::query("INSERT INTO schema_migrations SELECT generate_series($1::bigint, $2::bigint)");
    insert.bind(from).bind(to).execute(&mut *transaction).await?;
    let notify = sqlx::query("SELECT pg_notify('schema_migrations', $1::text)").bind(to.to_string());
    notify.execute(&mut *transaction).await?;
    transaction.commit().await
}
