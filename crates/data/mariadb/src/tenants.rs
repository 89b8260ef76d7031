//! Creates, removes, dumps and loads the databases of apps. The replicated table `flynn.tenants` lists them.

use async_trait::async_trait;
use flynn_sirenia::process::User;
use flynn_sirenia::tenants::{Tenant, Tenants};
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use flynn_types::error::ApiError;
use flynn_types::rotation::DatabaseLogin;
use flynn_types::secret::Secret;
use tokio::process::Command;

use crate::database::MariaDb;
use crate::limits::{Account, GROWTH_RIGHTS};
use crate::settings::SOCKET_FILE;
use crate::sql::Sql;

/// The rights that a tenant has even when it is too large. `EVENT` is missing because events stop at a failover.
const BASIC_RIGHTS: &str = "SELECT, DELETE, DELETE HISTORY, DROP, ALTER, REFERENCES, LOCK TABLES, CREATE TEMPORARY TABLES, \
    CREATE VIEW, SHOW VIEW, TRIGGER, CREATE ROUTINE, ALTER ROUTINE, SHOW CREATE ROUTINE, EXECUTE";

/// The default of MySQL 8, which the migrations of its apps often name. `my.cnf` knows this name too.
const MYSQL_COLLATION: &str = "utf8mb4_0900_ai_ci";

impl MariaDb {
    /// Connects to the writable primary, and returns the tenant's account if it has one.
    async fn find(&self, tenant: &Tenant) -> Result<(Sql, Option<Account>), ApiError> {
        let mut sql = self.sql_if_writable().await?;
        let account = Self::account_of(&mut sql, tenant).await?;
        Ok((sql, account))
    }

    async fn account_of(sql: &mut Sql, tenant: &Tenant) -> Result<Option<Account>, ApiError> {
        // This excludes the server's own names, and `_`, which is a wildcard in grants.
        for name in [&tenant.user, &tenant.database] {
            if name.len() != 32 || !name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
                return Err(ApiError::validation(
                    "",
                    "the names of the user and of the database must be 32 hex digits",
                ));
            }
        }

        let condition = format!("t.user = '{}' OR t.db = '{}'", tenant.user, tenant.database);
        let account = Account::select(sql, &condition).await?.pop();
        if account.as_ref().is_some_and(|account| account.tenant != *tenant) {
            return Err(ApiError::conflict("the user or the database belongs to another tenant"));
        }
        Ok(account)
    }

    async fn require(&self, tenant: &Tenant) -> Result<(Sql, Account), ApiError> {
        match self.find(tenant).await? {
            (sql, Some(account)) => Ok((sql, account)),
            _ => Err(not_found(tenant)),
        }
    }

    /// Like [`Self::require`], also in a server that takes no writes.
    async fn require_readable(&self, tenant: &Tenant) -> Result<Account, ApiError> {
        Self::account_of(&mut self.sql().await?, tenant).await?.ok_or_else(|| not_found(tenant))
    }
}

fn not_found(tenant: &Tenant) -> ApiError {
    ApiError::object_not_found(format!("there is no database {}", tenant.database))
}

#[async_trait]
impl Tenants for MariaDb {
    async fn ensure(&self, tenant: &Tenant, password: &Secret) -> Result<(), ApiError> {
        let (mut sql, account) = self.find(tenant).await?;
        let Tenant { user, database } = tenant;
        let password = password.expose();
        let has_other_password = format!(
            "SELECT COUNT(*) FROM mysql.user WHERE user = '{user}' AND authentication_string != PASSWORD('{password}')"
        );
        let is_new_password = sql.is_true(&has_other_password).await?;

        sql.execute(&format!(
            "CREATE DATABASE IF NOT EXISTS `{database}` COLLATE {MYSQL_COLLATION}; \
             GRANT {BASIC_RIGHTS} ON `{database}`.* TO '{user}' IDENTIFIED BY '{password}'"
        ))
        .await?;
        if is_new_password {
            sql.disconnect(user).await?;
        }

        if account.is_none() {
            let connections = self.connection_limit(DatabaseLimits::default());
            sql.execute(&format!(
                "GRANT {GROWTH_RIGHTS} ON `{database}`.* TO '{user}' WITH MAX_USER_CONNECTIONS {connections}; \
                 INSERT IGNORE INTO flynn.tenants VALUES ('{user}', '{database}', '{{}}')"
            ))
            .await?;
        }
        Ok(())
    }

    async fn remove(&self, tenant: &Tenant) -> Result<(), ApiError> {
        let (mut sql, _) = self.find(tenant).await?;
        let Tenant { user, database } = tenant;

        sql.execute(&format!("DELETE FROM flynn.tenants WHERE user = '{user}'; DROP USER IF EXISTS '{user}'")).await?;
        sql.disconnect(user).await?;
        for login in DatabaseLogin::ALL {
            let name = login.user(user);
            sql.execute(&format!("DROP USER IF EXISTS '{name}'")).await?;
            sql.disconnect(&name).await?;
        }
        Ok(sql.execute(&format!("DROP DATABASE IF EXISTS `{database}`")).await?)
    }

    async fn ensure_login(&self, tenant: &Tenant, login: DatabaseLogin, password: &Secret) -> Result<(), ApiError> {
        let (mut sql, account) = self.require(tenant).await?;
        let rights = match login {
            DatabaseLogin::Interim if account.may_grow => format!("{BASIC_RIGHTS}, {GROWTH_RIGHTS}"),
            DatabaseLogin::Interim => BASIC_RIGHTS.to_owned(),
            DatabaseLogin::ReadOnly => "SELECT, SHOW VIEW".to_owned(),
        };

        let name = login.user(&tenant.user);
        sql.execute(&format!(
            "GRANT {rights} ON `{}`.* TO '{name}' IDENTIFIED BY '{}' WITH MAX_USER_CONNECTIONS {}; \
             ALTER USER '{name}' ACCOUNT UNLOCK",
            tenant.database,
            password.expose(),
            account.connection_limit
        ))
        .await?;
        Ok(())
    }

    /// The user stays, because the views and triggers that an app has created meanwhile run with its rights.
    async fn remove_login(&self, tenant: &Tenant, login: DatabaseLogin) -> Result<(), ApiError> {
        let (mut sql, _) = self.find(tenant).await?;
        let name = login.user(&tenant.user);
        sql.execute(&format!("ALTER USER IF EXISTS '{name}' ACCOUNT LOCK")).await?;
        Ok(sql.disconnect(&name).await?)
    }

    async fn usage(&self, tenant: &Tenant) -> Result<DatabaseUsage, ApiError> {
        let account = self.require_readable(tenant).await?;
        Ok(self.measure(&account).await?)
    }

    async fn set_limits(&self, tenant: &Tenant, limits: DatabaseLimits) -> Result<(), ApiError> {
        let (mut sql, _) = self.require(tenant).await?;
        let limits = serde_json::to_string(&limits).expect("limits are numbers");
        sql.execute(&format!("UPDATE flynn.tenants SET limits = '{limits}' WHERE user = '{}'", tenant.user)).await?;
        Ok(self.enforce_limits().await?)
    }

    /// `flynn mysql dump` runs the same script of the image.
    async fn dump_command(&self, tenant: &Tenant) -> Result<Command, ApiError> {
        self.require_readable(tenant).await?;
        let mut command = User::SERVER.command("dump-flynn-mysql");
        command.arg(self.settings.path_option("socket", SOCKET_FILE));
        command.args(["--skip-ssl", "--user=dumper", &tenant.database]);
        Ok(command)
    }

    /// The image's script removes what ties a dump to its former tenant, and sends large values in pieces.
    async fn load_command(&self, tenant: &Tenant, password: &Secret) -> Result<Command, ApiError> {
        self.require(tenant).await?;
        let mut command = User::TOOLS.command("load-flynn-mysql");
        command.args(["--skip-ssl", "-h", &self.settings.local_ip().to_string(), "-u", &tenant.user, &tenant.database]);
        command.env("MYSQL_PWD", password.expose());
        Ok(command)
    }
}
