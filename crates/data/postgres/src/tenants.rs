//! Creates, removes, dumps and loads the databases of apps.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use flynn_http::Failure;
use flynn_sirenia::tenants::{Tenant, Tenants, stream_output};
use flynn_types::backup::DumpHeader;
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use flynn_types::error::{ApiError, with_causes};
use flynn_types::secret::Secret;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::process::Command;

use crate::database::Postgres;
use crate::dump_header;
use crate::error::PostgresError;
use crate::quota::{DEFAULT_APP_CONNECTIONS, Enforcer};
use crate::sql::{Sql, SqlError};

const LOAD: &str = include_str!("load.sh");

/// An app may have set these for its database. The last one is new in version 17.
const WITHOUT_TIMEOUTS: &str = "SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('statement_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout')";

pub(crate) struct PostgresTenants {
    pub(crate) database: Arc<Postgres>,
    pub(crate) enforcer: Arc<Enforcer>,
}

pub(crate) fn unavailable(err: impl Into<PostgresError>) -> ApiError {
    ApiError::unavailable(with_causes(&err.into()))
}

pub(crate) fn query_error(err: sqlx::Error) -> ApiError {
    unavailable(SqlError::from(err))
}

impl PostgresTenants {
    /// Unlike the peer's own sessions, this one waits for the sync, so a failover cannot lose a tenant.
    async fn connect(&self) -> Result<Sql, ApiError> {
        self.database.sql_if_writable().await.map_err(unavailable)?.close().await;
        Sql::connect(&self.database.local_options()).await.map_err(unavailable)
    }

    fn tool(&self, program: &str, user: &str, database: &str) -> Command {
        let server = self.database.local_options();

        let mut command = Command::new(program);
        command.env_clear().env("PATH", "/usr/bin:/bin").env("TMPDIR", &self.database.settings.volume);
        command.env("PGHOST", server.get_host()).env("PGPORT", server.get_port().to_string());
        command.env("PGUSER", user).env("PGDATABASE", database).env("PGSSLMODE", "disable");
        command
    }
}

async fn execute_all(mut sql: Sql, steps: impl IntoIterator<Item = String>) -> Result<(), ApiError> {
    for step in steps {
        sql.change_catalog(&step).await.map_err(unavailable)?;
    }
    sql.close().await;
    Ok(())
}

#[async_trait]
impl Tenants for PostgresTenants {
    async fn ensure(&self, tenant: &Tenant, password: &Secret) -> Result<(), ApiError> {
        let Tenant { user, database } = tenant;
        let mut sql = self.connect().await?;
        let mut steps = Vec::new();

        if sql.query_bool(&format!("SELECT to_regrole('\"{user}\"') IS NULL")).await.map_err(unavailable)? {
            // An empty record of limits stands for the instance's defaults.
            steps.push(format!(
                r#"CREATE ROLE "{user}" CONNECTION LIMIT {DEFAULT_APP_CONNECTIONS}; COMMENT ON ROLE "{user}" IS '{{}}'"#
            ));
        }
        if !sql.has_database(database).await.map_err(unavailable)? {
            // No other tenant may slip in before the next step.
            steps.push(format!(r#"CREATE DATABASE "{database}" OWNER "{user}" ALLOW_CONNECTIONS false"#));
        }
        steps.push(format!(
            r#"REVOKE CONNECT ON DATABASE "{database}" FROM PUBLIC; ALTER DATABASE "{database}" ALLOW_CONNECTIONS true;
               ALTER ROLE "{user}" LOGIN PASSWORD '{}'"#,
            password.expose()
        ));
        steps.push(format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{user}'"));
        execute_all(sql, steps).await
    }

    async fn remove(&self, tenant: &Tenant) -> Result<(), ApiError> {
        let Tenant { user, database } = tenant;
        let steps = [
            format!(r#"DROP DATABASE IF EXISTS "{database}" WITH (FORCE)"#),
            format!(r#"DROP ROLE IF EXISTS "{user}""#),
        ];
        execute_all(self.connect().await?, steps).await
    }

    async fn usage(&self, tenant: &Tenant) -> Result<DatabaseUsage, ApiError> {
        let usage = match self.enforcer.pass(Some(&tenant.user)).await {
            Ok(usages) => usages.into_iter().find(|usage| usage.role == tenant.user),
            Err(PostgresError::NotPrimary) => self.enforcer.measure(&tenant.user).await.map_err(unavailable)?,
            Err(err) => return Err(unavailable(err)),
        };
        usage.ok_or_else(|| ApiError::object_not_found("the database does not exist"))
    }

    async fn set_limits(&self, tenant: &Tenant, limits: DatabaseLimits) -> Result<(), ApiError> {
        self.enforcer.set_limits(&tenant.user, limits).await.map_err(unavailable)
    }

    async fn dump_command(&self, tenant: &Tenant) -> Result<Command, ApiError> {
        // As the superuser, so that row-level security hides nothing.
        let mut command = self.tool("pg_dump", "postgres", &tenant.database);
        command.args(["--format=custom", "--compress=1", "--role=postgres", "--lock-wait-timeout=5min"]);
        Ok(command)
    }

    async fn dump(&self, tenant: &Tenant, counts_rows: bool) -> Result<Body, Failure> {
        let mut command = self.dump_command(tenant).await?;
        let mut sql = self.database.sql_in_app_database(&tenant.database).await.map_err(unavailable)?;
        sql.execute(WITHOUT_TIMEOUTS).await.map_err(unavailable)?;
        sql.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await.map_err(unavailable)?;
        let snapshot = sql.query_text("SELECT pg_export_snapshot()").await.map_err(unavailable)?;
        command.arg("--snapshot").args(snapshot);

        // The dump has locked all tables before its first byte, so none is truncated while it waits for the counts.
        let mut dump = stream_output(command)?.into_data_stream();
        let first =
            dump.try_next().await.map_err(|err| ApiError::conflict(format!("cannot dump the database: {err}")))?;
        let mut header =
            dump_header::read(sql.connection(), &tenant.user, &tenant.database).await.map_err(query_error)?;
        if counts_rows {
            header.rows = dump_header::count_rows(sql.connection()).await.map_err(query_error)?;
        }
        let line = dump_header::to_line(sql.connection(), &header).await.map_err(query_error)?;
        sql.close().await;

        Ok(Body::from_stream(stream::iter([Ok(line.into()), Ok(first.unwrap_or_default())]).chain(dump)))
    }

    async fn apply_header(&self, tenant: &Tenant, header: DumpHeader) -> Result<(), ApiError> {
        let mut sql = self.connect().await?;
        dump_header::apply(sql.connection(), &tenant.user, &tenant.database, &header).await.map_err(query_error)?;
        sql.close().await;
        Ok(())
    }

    async fn load_command(&self, tenant: &Tenant, password: &Secret) -> Result<Command, ApiError> {
        self.connect().await?.close().await;
        let mut command = self.tool("bash", &tenant.user, &tenant.database);
        command.args(["-c", LOAD]).env("PGPASSWORD", password.expose());
        Ok(command)
    }
}
