//! Creates, removes, dumps and loads the databases of apps.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use flynn_http::Failure;
use flynn_sirenia::tenants::{Tenant, Tenants, stream_output};
use flynn_types::backup::DumpHeader;
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use flynn_types::error::{ApiError, with_causes};
use flynn_types::rotation::DatabaseLogin;
use flynn_types::secret::Secret;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::process::Command;

use crate::database::Postgres;
use crate::error::PostgresError;
use crate::pooler::central::Pool;
use crate::programs::Programs;
use crate::quota::{DEFAULT_APP_CONNECTIONS, Enforcer};
use crate::sql::{Sql, SqlError};
use crate::{dump_header, logins};

const LOAD: &str = include_str!("load.sh");

/// An app may have set these for its database. The last one is new in version 17.
const WITHOUT_TIMEOUTS: &str = "SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('statement_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout')";

pub(crate) struct PostgresTenants {
    pub(crate) database: Arc<Postgres>,
    pub(crate) enforcer: Arc<Enforcer>,
    pub(crate) pool: Option<Pool>,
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
        let writable = self.database.sql_if_writable().await.map_err(unavailable)?;
        self.database.background_sessions.put(writable);

        Sql::connect(&self.database.local_options()).await.map_err(unavailable)
    }

    /// A client of the pooler would otherwise go on with the next connection to the server.
    async fn disconnect(&self, sql: &mut Sql, role: &str) -> Result<(), ApiError> {
        if let Some(pool) = &self.pool {
            let disconnected = pool.disconnect(role, &self.database.settings.password.current).await;
            disconnected.map_err(|err| ApiError::unavailable(format!("cannot close the pooled connections: {err}")))?;
        }
        let terminate = format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'");
        sql.execute(terminate).await.map_err(unavailable)
    }

    async fn remove_role(&self, sql: &mut Sql, tenant: &Tenant, login: DatabaseLogin) -> Result<(), ApiError> {
        let role = login.user(&tenant.user);
        if logins::has_role(sql, &role).await.map_err(unavailable)? {
            // A role can lock its own row in a transaction, so its sessions end both before and after the change.
            self.disconnect(sql, &role).await?;
            sql.change_catalog(&format!(r#"ALTER ROLE "{role}" NOLOGIN PASSWORD NULL"#)).await.map_err(unavailable)?;
            self.disconnect(sql, &role).await?;
            logins::drop_role(&self.database, sql, tenant, &role).await;
        }
        Ok(())
    }

    fn tool(&self, program: &str, user: &str, database: &str) -> Command {
        let server = self.database.local_options();

        let mut command = Command::new(program);
        command.env_clear().env("PATH", Programs::client_search_path()).env("TMPDIR", &self.database.settings.volume);
        command.env("PGHOST", server.get_host()).env("PGPORT", server.get_port().to_string());
        command.env("PGUSER", user).env("PGDATABASE", database).env("PGSSLMODE", "disable");
        command
    }
}

async fn execute_all(sql: &mut Sql, steps: impl IntoIterator<Item = String>) -> Result<(), ApiError> {
    for step in steps {
        sql.change_catalog(&step).await.map_err(unavailable)?;
    }
    Ok(())
}

#[async_trait]
impl Tenants for PostgresTenants {
    async fn ensure(&self, tenant: &Tenant, password: &Secret) -> Result<(), ApiError> {
        let Tenant { user, database } = tenant;
        let mut sql = self.connect().await?;
        let mut steps = Vec::new();

        let is_new = !logins::has_role(&mut sql, user).await.map_err(unavailable)?;
        if is_new {
            // An empty record of limits stands for the instance's defaults.
            steps.push(format!(
                r#"CREATE ROLE "{user}" CONNECTION LIMIT {DEFAULT_APP_CONNECTIONS}; COMMENT ON ROLE "{user}" IS '{{}}'"#
            ));
        } else {
            // A session could keep the old password alive by locking its role's row in a transaction.
            self.disconnect(&mut sql, user).await?;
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
        execute_all(&mut sql, steps).await?;

        if !is_new {
            self.disconnect(&mut sql, user).await?;
        }
        sql.close().await;
        Ok(())
    }

    async fn remove(&self, tenant: &Tenant) -> Result<(), ApiError> {
        let Tenant { user, database } = tenant;
        let mut sql = self.connect().await?;

        execute_all(&mut sql, [format!(r#"DROP DATABASE IF EXISTS "{database}" WITH (FORCE)"#)]).await?;
        for login in DatabaseLogin::ALL {
            self.remove_role(&mut sql, tenant, *login).await?;
        }
        execute_all(&mut sql, [format!(r#"DROP ROLE IF EXISTS "{user}""#)]).await?;
        sql.close().await;
        Ok(())
    }

    async fn ensure_login(&self, tenant: &Tenant, login: DatabaseLogin, password: &Secret) -> Result<(), ApiError> {
        let mut sql = self.connect().await?;
        if !logins::has_role(&mut sql, &tenant.user).await.map_err(unavailable)? {
            return Err(ApiError::object_not_found("the database does not exist"));
        }
        logins::ensure(&self.database, &mut sql, tenant, login, password).await.map_err(unavailable)?;
        sql.close().await;
        Ok(())
    }

    async fn remove_login(&self, tenant: &Tenant, login: DatabaseLogin) -> Result<(), ApiError> {
        let mut sql = self.connect().await?;
        self.remove_role(&mut sql, tenant, login).await?;

        // Every rotation ends with this request.
        if login == DatabaseLogin::Interim && sql.has_database(&tenant.database).await.map_err(unavailable)? {
            logins::remove_guests(&mut sql, tenant).await.map_err(unavailable)?;
        }
        sql.close().await;
        Ok(())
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
