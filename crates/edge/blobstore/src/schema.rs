//! Brings the database to the schema that this version works with.

use sqlx::PgConnection;

/// The first two are those of the Go implementation; clusters that are restored have them.
const MIGRATIONS: [(i64, &str); 6] = [
    (1, include_str!("../migrations/0001_files.sql")),
    (2, include_str!("../migrations/0002_backends.sql")),
    (1000, include_str!("../migrations/1000_sha256.sql")),
    (1001, include_str!("../migrations/1001_volumes.sql")),
    (1002, include_str!("../migrations/1002_backends.sql")),
    (1003, include_str!("../migrations/1003_inherited_blobs.sql")),
];

#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    #[error("apply migration {id}")]
    Apply {
        id: i64,
        #[source]
        err: sqlx::Error,
    },
    #[error("read which migrations the database has")]
    Read(#[from] sqlx::Error),
}

/// Applies what is missing, each migration in a transaction of its own. The connection is not used for anything else.
pub(crate) async fn migrate_schema(connection: &mut PgConnection) -> Result<(), SchemaError> {
    flynn_database::migrate_alone(connection, async |connection| {
        for (id, sql) in MIGRATIONS {
            let applied = flynn_database::apply_migration(&mut *connection, id..=id, sql).await;
            applied.map_err(|err| SchemaError::Apply { id, err })?;
        }
        Ok(())
    })
    .await
}
