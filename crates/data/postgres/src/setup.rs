//! A new data directory, its initial roles and its template database.

use tracing::warn;

use crate::error::PostgresError;
use crate::programs::{ProgramError, Programs};
use crate::sql::{Sql, SqlError};
use crate::volume_dir::VolumeDir;

pub(crate) async fn create_staging_database(programs: &Programs, volume_dir: &VolumeDir) -> Result<(), PostgresError> {
    match initdb(programs, volume_dir, "en_US.UTF-8").await {
        Err(PostgresError::Program(ProgramError::Failed { stderr, .. })) if stderr.contains("invalid locale name") => {
            warn!("there is no locale en_US.UTF-8: databases sort by bytes");
            initdb(programs, volume_dir, "C.UTF-8").await
        }
        other => other,
    }
}

async fn initdb(programs: &Programs, volume_dir: &VolumeDir, locale: &str) -> Result<(), PostgresError> {
    volume_dir.remove_staging_dir()?;
    let initdb = programs.run("initdb", |command| {
        command.arg("--pgdata").arg(volume_dir.staging_dir());
        command.args(["--username=postgres", "--encoding=UTF8", "--no-instructions"]);
        command.arg("--locale").arg(locale).args(["--auth=trust", "--data-checksums"]);
    });
    Ok(initdb.await.map(drop)?)
}

/// Creates the platform's superuser and sets its password to that of the current release.
pub(crate) async fn create_roles(sql: &mut Sql, password: &str) -> Result<(), SqlError> {
    if !sql.query_bool("SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = 'flynn')").await? {
        sql.execute("CREATE ROLE flynn").await?;
    }
    let password = sql.quote_literal(password).await?;
    let alter = format!("ALTER ROLE flynn WITH LOGIN SUPERUSER CREATEDB CREATEROLE REPLICATION PASSWORD {password}");
    sql.change_catalog(&alter).await?;
    // An app may connect only to its own database.
    sql.change_catalog("REVOKE CONNECT ON DATABASE postgres, template1 FROM PUBLIC").await
}

/// Prepares the template from which new databases are copied.
pub(crate) async fn prepare_template(sql: &mut Sql) -> Result<(), SqlError> {
    for extension in ["uuid-ossp", "pgcrypto"] {
        sql.execute(format!("CREATE EXTENSION IF NOT EXISTS \"{extension}\"")).await?;
    }
    // Since version 15 only the owner may create tables there.
    sql.execute("GRANT ALL ON SCHEMA public TO PUBLIC").await
}
