//! The initial roles and the template database of a cluster.

use crate::sql::{Sql, SqlError};

/// Creates the platform's superuser and sets its password to that of the current release.
pub(crate) async fn create_roles(sql: &mut Sql, password: &str) -> Result<(), SqlError> {
    if !sql.query_bool("SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = 'flynn')").await? {
        sql.execute("CREATE ROLE flynn").await?;
    }
    let password = sql.quote_literal(password).await?;
    sql.execute(format!("ALTER ROLE flynn WITH LOGIN SUPERUSER CREATEDB CREATEROLE REPLICATION PASSWORD {password}"))
        .await?;
    // An app may connect only to its own database.
    sql.execute("REVOKE CONNECT ON DATABASE postgres, template1 FROM PUBLIC").await
}

/// Prepares the template from which new databases are copied.
pub(crate) async fn prepare_template(sql: &mut Sql) -> Result<(), SqlError> {
    for extension in ["uuid-ossp", "pgcrypto"] {
        sql.execute(format!("CREATE EXTENSION IF NOT EXISTS \"{extension}\"")).await?;
    }
    // Since version 15 only the owner may create tables there.
    sql.execute("GRANT ALL ON SCHEMA public TO PUBLIC").await
}
