//! Takes a whole server to another major version, in either direction.
//!
//! The primary shuts its clients out, copies its databases through dumps, and replaces its data directory by the copy. Its standbys
//! then see a different database, and copy that. Unlike `pg_upgrade`, dumps rebuild every index for the new C library, and
//! going back keeps the later writes.
//!
//! **Invariant:** the new version acknowledges no commit before the sync has it, so a failover in between only undoes the upgrade.

mod copy;

use std::path::Path;
use std::sync::Arc;

use axum::extract::{self, State};
use axum::http::Method;
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Right};
use flynn_types::error::{ApiError, with_causes};
use sqlx::postgres::PgConnectOptions;
use tracing::info;

use self::copy::Copy;
use crate::configuration::Mode;
use crate::database::ServerState;
use crate::sql::Sql;
use crate::volume_dir::VolumeDir;
use crate::{Account, Postgres, PostgresError};

pub(crate) fn endpoints() -> Endpoints<Arc<Postgres>> {
    Endpoints::default().route(Method::PUT, "/version/{major}", Allow::HostsAnd(Right::ManageDatabases), put_version)
}

async fn put_version(
    State(database): State<Arc<Postgres>>,
    extract::Path(major): extract::Path<u32>,
) -> Result<(), Failure> {
    // In its own task: a client that hangs up must not leave the server closed.
    let changed = tokio::spawn(async move { database.change_version(major).await }).await;
    Ok(changed
        .map_err(|err| ApiError::internal(err.to_string()))?
        .map_err(|err| ApiError::conflict(with_causes(&err)))?)
}

impl Postgres {
    async fn change_version(&self, version: u32) -> Result<(), PostgresError> {
        let mut state = self.lock_state().await;
        let (Some(config), Some(Mode::Primary { ack_policy, writable: true })) =
            (state.applied.clone(), state.mode.clone())
        else {
            return Err(PostgresError::NotPrimary);
        };
        if self.holds_writes() {
            return Err(PostgresError::NotPrimary);
        }
        if self.volume_dir.version() == Some(version) {
            return Ok(());
        }

        info!(version, "shutting clients out to change the major version");
        state.is_closed = true;
        let read_only = Mode::Primary { ack_policy: ack_policy.clone(), writable: false };
        let replaced = self.replace_by_copy(&mut state, &read_only, version).await;
        (state.is_closed, state.applied, state.mode) = (false, None, None);

        self.volume_dir.remove_staging_dir()?;
        self.run_as_primary(&mut state, &config).await?;
        self.run_as(&mut state, &Mode::Primary { ack_policy, writable: true }).await?;
        state.applied = Some(config);
        replaced
    }

    async fn replace_by_copy(
        &self,
        state: &mut ServerState,
        read_only: &Mode,
        version: u32,
    ) -> Result<(), PostgresError> {
        // Only a restart also ends the clients that were just logging in.
        self.stop_server().await?;
        self.run_as(state, read_only).await?;

        let (volume_dir, account) = (&self.volume_dir, self.settings.account);
        Copy { source: self.local_options(), password: "", version, volume_dir, account }.run().await?;
        self.stop_server().await?;
        Ok(volume_dir.install(false)?)
    }
}

/// The server whose version changes, as a one-off job sees it.
pub struct RemoteServer {
    pub host: String,
    pub password: String,
}

impl RemoteServer {
    fn options(&self) -> PgConnectOptions {
        crate::sql::options(&self.host, 5432).password(&self.password)
    }

    pub async fn version(&self) -> Result<u32, PostgresError> {
        Ok(Sql::connect(&self.options()).await?.major_version().await?)
    }

    /// Makes the same copy as the primary would, on another volume and while the server works.
    pub async fn rehearse(&self, version: u32, volume: &Path) -> Result<(), PostgresError> {
        let account = Account::of_server()?;
        let volume_dir = &VolumeDir::open(volume, account)?;
        Copy { source: self.options(), password: &self.password, version, volume_dir, account }.run().await
    }

    /// Rebuilds the indexes of each database that another version of the C library has sorted.
    pub async fn refresh_collations(&self) -> Result<(), PostgresError> {
        let outdated = "SELECT datname::text FROM pg_database
            WHERE datallowconn AND datcollversion <> pg_database_collation_actual_version(oid)";
        for name in Sql::connect(&self.options()).await?.query_texts(outdated).await? {
            let settings = [("role", "none"), ("statement_timeout", "0"), ("default_transaction_read_only", "off")];
            let mut sql = Sql::connect(&self.options().database(&name).options(settings)).await?;
            let name = name.replace('"', "\"\"");

            sql.execute(format!(r#"REINDEX DATABASE "{name}""#)).await?;
            sql.execute(format!(r#"ALTER DATABASE "{name}" REFRESH COLLATION VERSION"#)).await?;
            sql.close().await;
        }
        Ok(())
    }
}
