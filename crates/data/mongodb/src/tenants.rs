//! Creates, removes and copies tenants. A tenant's user is defined in the tenant's database, so URLs need no `authSource`.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use bson::{Document, doc};
use flynn_http::Failure;
use flynn_sirenia::process::User;
use flynn_sirenia::tenants::{Tenant, Tenants};
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use flynn_types::error::ApiError;
use flynn_types::rotation::DatabaseLogin;
use flynn_types::secret::Secret;
use tokio::process::Command;
use tokio::sync::{Mutex, OnceCell};

use crate::dump::Dumper;
use crate::error::{MongoError, Result, code, tolerate};
use crate::limits::{self, Account, DiskShares};
use crate::replica_set::is_writable;
use crate::roles::Role;
use crate::server::Server;
use crate::{Connection, Settings};

/// Dumps and operators log in with this name and the peers' password.
const ADMIN_USER: &str = "flynn";
const SERVER_DATABASES: [&str; 3] = ["admin", "config", "local"];

/// The tenants of a server.
pub(crate) struct Accounts {
    pub(crate) server: Arc<Server>,
    /// Its lock also keeps two changes of users apart, each of which takes several commands.
    pub(crate) disk_shares: Mutex<DiskShares>,
    admin_user: OnceCell<()>,
    dumper: Arc<Dumper>,
}

impl Accounts {
    pub(crate) fn new(server: Arc<Server>) -> Self {
        let dumper = Dumper::new(server.clone());
        Self { server, disk_shares: Mutex::default(), admin_user: OnceCell::new(), dumper }
    }

    /// Fails unless the server is the primary. The first success also sets up the administrator.
    pub(crate) async fn require_primary(&self, connection: &mut Connection) -> Result<()> {
        if !is_writable(&connection.run("admin", doc! { "hello": 1 }).await?) {
            return Err(MongoError::NotPrimary);
        }

        let admin = Tenant { user: ADMIN_USER.to_owned(), database: "admin".to_owned() };
        let role = doc! { "role": "root", "db": "admin" };
        let set_up = self.ensure_user(connection, &admin, &self.server.settings.admin_password, role);
        self.admin_user.get_or_try_init(|| set_up).await.copied()
    }

    async fn connect_for(&self, tenant: &Tenant) -> Result<Connection, ApiError> {
        if SERVER_DATABASES.iter().any(|name| name.eq_ignore_ascii_case(&tenant.database)) {
            return Err(ApiError::validation("", &format!("the database {} belongs to the server", tenant.database)));
        }
        let mut connection = self.server.connect().await?;
        self.require_primary(&mut connection).await?;
        Ok(connection)
    }

    async fn ensure_user(
        &self,
        connection: &mut Connection,
        tenant: &Tenant,
        password: &Secret,
        role: Document,
    ) -> Result<()> {
        let Tenant { user, database } = tenant;
        let login = Connection::open(self.server.settings.local_address(), database, user, password.expose()).await;
        if tolerate(code::AUTHENTICATION_FAILED, login)?.is_some() {
            // An earlier attempt may have reached no majority. This write waits for one.
            return connection.write(database, doc! { "updateUser": user, "roles": [role] }).await.map(drop);
        }

        // Connections survive a change of the password, but lose their rights when their user is replaced.
        drop_user(connection, tenant).await?;
        connection
            .write(database, doc! { "createUser": user, "pwd": password.expose(), "roles": [role] })
            .await
            .map(drop)
    }
}

/// Returns a command that writes an archive in which each collection is from another moment.
pub(crate) fn mongodump(settings: &Settings, database: &str) -> Command {
    // The program replaces the shell, so that it can be killed.
    const SCRIPT: &str = r#"exec mongodump --config <(echo "password: '$MONGO_PWD'") --archive "$@""#;
    let mut command = User::TOOLS.command("bash");
    command.args(["-c", SCRIPT, "-", "--authenticationDatabase=admin"]);
    with_login(command, settings, ADMIN_USER, &settings.admin_password, database)
}

fn with_login(mut command: Command, settings: &Settings, user: &str, password: &Secret, database: &str) -> Command {
    command.args(["--host", &settings.local_address().to_string(), "-u", user, "--db", database]);
    command.env("MONGO_PWD", password.expose()).env("TMPDIR", settings.scratch_dir());
    command
}

fn user_for(tenant: &Tenant, login: DatabaseLogin) -> Tenant {
    Tenant { user: login.user(&tenant.user), database: tenant.database.clone() }
}

async fn drop_user(connection: &mut Connection, tenant: &Tenant) -> Result<()> {
    let Tenant { user, database } = tenant;
    let revoked = connection.write(database, doc! { "updateUser": user, "roles": [] }).await;
    if tolerate(code::USER_NOT_FOUND, revoked)?.is_none() {
        return Ok(());
    }

    // An open transaction would keep the database from being dropped.
    connection.run("admin", doc! { "killAllSessions": [{ "user": user, "db": database }] }).await?;
    connection.write(database, doc! { "dropUser": user }).await.map(drop)
}

async fn find(connection: &mut Connection, tenant: &Tenant) -> Result<Account, ApiError> {
    let account = Account::list(connection, doc! { "user": &tenant.user, "db": &tenant.database }).await?.pop();
    account.ok_or_else(|| ApiError::object_not_found(format!("the server has no database {}", tenant.database)))
}

#[async_trait]
impl Tenants for Accounts {
    async fn ensure(&self, tenant: &Tenant, password: &Secret) -> Result<(), ApiError> {
        let mut connection = self.connect_for(tenant).await?;
        let _lock = self.disk_shares.lock().await;

        for role in Role::ALL {
            role.create(&mut connection, &tenant.database).await?;
        }
        Ok(self.ensure_user(&mut connection, tenant, password, Role::Full.reference(&tenant.database)).await?)
    }

    async fn remove(&self, tenant: &Tenant) -> Result<(), ApiError> {
        let mut connection = self.connect_for(tenant).await?;
        let mut disk_shares = self.disk_shares.lock().await;

        drop_user(&mut connection, tenant).await?;
        for login in DatabaseLogin::ALL {
            drop_user(&mut connection, &user_for(tenant, *login)).await?;
        }
        for role in Role::ALL {
            role.remove(&mut connection, &tenant.database).await?;
        }
        connection.write(&tenant.database, doc! { "dropDatabase": 1 }).await?;

        disk_shares.remove(&tenant.database);
        Ok(limits::store_size_limit(&mut connection, tenant, None).await?)
    }

    async fn ensure_login(&self, tenant: &Tenant, login: DatabaseLogin, password: &Secret) -> Result<(), ApiError> {
        let mut connection = self.connect_for(tenant).await?;
        find(&mut connection, tenant).await?;
        let _lock = self.disk_shares.lock().await;

        // The check of sizes treats every user with a tenant's role as a tenant, so it limits the interim user too.
        let role = match login {
            DatabaseLogin::Interim => Role::Full.reference(&tenant.database),
            DatabaseLogin::ReadOnly => doc! { "role": "read", "db": &tenant.database },
        };
        Ok(self.ensure_user(&mut connection, &user_for(tenant, login), password, role).await?)
    }

    async fn remove_login(&self, tenant: &Tenant, login: DatabaseLogin) -> Result<(), ApiError> {
        let mut connection = self.connect_for(tenant).await?;
        let _lock = self.disk_shares.lock().await;
        Ok(drop_user(&mut connection, &user_for(tenant, login)).await?)
    }

    async fn usage(&self, tenant: &Tenant) -> Result<DatabaseUsage, ApiError> {
        let mut connection = self.server.connect().await?;
        let account = find(&mut connection, tenant).await?;
        Ok(self.measure(&mut connection, &account).await?)
    }

    async fn set_limits(&self, tenant: &Tenant, limits: DatabaseLimits) -> Result<(), ApiError> {
        if limits.connections > Some(0) || limits.temp_bytes > Some(0) {
            return Err(ApiError::validation("", "MongoDB can limit only the size of a database"));
        }
        let mut connection = self.connect_for(tenant).await?;
        find(&mut connection, tenant).await?;
        Ok(limits::store_size_limit(&mut connection, tenant, limits.size_bytes).await?)
    }

    async fn dump_command(&self, tenant: &Tenant) -> Result<Command, ApiError> {
        Ok(mongodump(&self.server.settings, &tenant.database))
    }

    async fn dump(&self, tenant: &Tenant, _counts_rows: bool) -> Result<Body, Failure> {
        let mut connection = self.server.connect().await.map_err(ApiError::from)?;
        find(&mut connection, tenant).await?;
        Ok(self.dumper.clone().dump(tenant.database.clone()).await?)
    }

    /// `flynn mongodb restore` runs the same script of the image.
    async fn load_command(&self, tenant: &Tenant, password: &Secret) -> Result<Command, ApiError> {
        find(&mut self.connect_for(tenant).await?, tenant).await?;
        // A stored dump would take its space from the server's own disk.
        let mut command = User::TOOLS.command("restore-flynn-mongodb");
        command.arg("--stream");
        Ok(with_login(command, &self.server.settings, &tenant.user, password, &tenant.database))
    }
}
