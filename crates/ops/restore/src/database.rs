//! Restores app databases. The app's own role loads each under a temporary name; then it is swapped in atomically.
//! The replaced database gets a role and a name of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::Duration;

use flynn_backup::postgres::{RESTORE, environment};
use flynn_backup::row_counts;
use flynn_postgres::{catalog, dump_header};
use flynn_types::controller::Resource;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _};
use tokio::time::Instant;

use crate::error::{Result, ResultExt as _, failure};
use crate::scratch::Server;

/// Parallel connections per load.
const PARALLEL_JOBS: u16 = 2;
/// How long other connections may block renaming a database.
const RENAME_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How many bytes from the end of stderr are quoted.
const MAX_QUOTED_BYTES: usize = 2000;

const DISCONNECT: &str = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = ANY ($1)";

/// Not every version has all of these settings.
const WITHOUT_TIMEOUTS: &str = "SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('statement_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout')";

const COPY: &str = r#"set -o pipefail
PGHOST=$SAVED_HOST PGUSER=$SAVED_USER PGDATABASE=$SAVED_DATABASE pg_dump --format=custom --no-owner --no-acl |
  bash -c "$RESTORE""#;

/// Superuser access to the running cluster's PostgreSQL.
pub(crate) struct Databases<'a> {
    saved: &'a Server,
    /// The environment of the `postgres` app.
    env: &'a BTreeMap<String, String>,
    /// The databases of system apps.
    protected: BTreeSet<&'a str>,
}

/// The credentials of a resource. The names are safe between double quotes.
struct Credentials<'a> {
    user: &'a str,
    database: &'a str,
    /// Escaped for use between single quotes.
    password: String,
}

impl Credentials<'_> {
    fn new_name(&self) -> String {
        format!("{}~restored", self.database)
    }

    fn old_name(&self) -> String {
        format!("{}~replaced", self.database)
    }
}

impl<'a> Databases<'a> {
    pub(crate) fn new(saved: &'a Server, platform: &'a BTreeMap<String, BTreeMap<String, String>>) -> Result<Self> {
        let env = platform.get("postgres").ok_or_else(|| failure("the cluster has no app postgres"))?;
        let protected = platform.values().filter_map(|env| env.get("PGDATABASE")).map(String::as_str);
        let protected = protected.chain(["postgres", "template0", "template1"]).collect();
        Ok(Self { saved, env, protected })
    }

    pub(crate) async fn connect(&self) -> Result<PgConnection> {
        self.connect_to("postgres").await
    }

    async fn connect_to(&self, database: &str) -> Result<PgConnection> {
        let connecting = || "connect to the cluster's database".to_owned();
        let options =
            flynn_database::options_from_vars(&|name| self.env.get(name).cloned()).with_context(connecting)?;
        flynn_database::connect(&options.database(database)).await.with_context(connecting)
    }

    fn credentials<'r>(&self, resource: &'r Resource) -> Result<Credentials<'r>> {
        let value = |name: &str| {
            let value = resource.env.get(name).filter(|value| !value.is_empty());
            value.ok_or_else(|| failure(format!("the database {} of the backup has no {name}", resource.external_id)))
        };
        let (user, database) = (value("PGUSER")?, value("PGDATABASE")?);
        if ![user, database].iter().all(|name| is_safe_identifier(name)) || self.protected.contains(database.as_str()) {
            return Err(failure(format!("{user}:{database} is not an app database")));
        }
        Ok(Credentials { user, database, password: value("PGPASSWORD")?.replace('\'', "''") })
    }

    /// Loads the data that the backup has for `original`, with the role and password of `resource`.
    pub(crate) async fn load(&self, resource: &Resource, original: &Resource) -> Result<()> {
        let credentials = self.credentials(resource)?;
        let new = credentials.new_name();
        let Credentials { user, database, password } = credentials;
        let [saved_user, saved_database] =
            ["PGUSER", "PGDATABASE"].map(|name| original.env.get(name).map_or("", String::as_str));
        let creating = || format!("make database {database}");
        let mut sql = self.connect().await?;
        let superuser =
            sqlx::query_scalar::<_, bool>("SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = $1");
        let role = match superuser.bind(user).fetch_optional(&mut sql).await.with_context(creating)? {
            Some(true) => return Err(failure(format!("{user} is not an app role"))),
            Some(false) => "ALTER",
            None => "CREATE",
        };
        // The comment has the role's limits.
        let comment =
            sqlx::query_scalar("SELECT quote_nullable(shobj_description(to_regrole(quote_ident($1)), 'pg_authid'))");
        let comment: String = comment
            .bind(saved_user)
            .fetch_one(&mut self.saved.connect("postgres").await?)
            .await
            .with_context(creating)?;
        for statement in [
            format!("{role} ROLE \"{user}\" LOGIN PASSWORD '{password}'"),
            format!("COMMENT ON ROLE \"{user}\" IS {comment}"),
            format!("DROP DATABASE IF EXISTS \"{new}\" WITH (FORCE)"),
            format!("CREATE DATABASE \"{new}\" OWNER \"{user}\""),
            format!("REVOKE CONNECT ON DATABASE \"{new}\" FROM PUBLIC"),
        ] {
            catalog::change(&mut sql, &statement).await.with_context(creating)?;
        }
        let _ = sql.close().await; // only a courtesy; loading may take long
        let dir = self.saved.dir().join("load");
        let loading = || format!("load database {database}");
        let _ = std::fs::remove_dir_all(&dir); // left by the previous load
        let mut copy = self.saved.bash(&format!("mkdir \"$FOLDER\" && {{ {COPY}\n}}"));
        let saved = self.saved.environment(saved_database).map(|(name, value)| (name.replace("PG", "SAVED_"), value));
        copy.envs(saved).envs(environment(&dir.display().to_string(), PARALLEL_JOBS)).env("RESTORE", RESTORE);
        copy.envs(["PGHOST", "PGPORT"].into_iter().filter_map(|name| Some((name, self.env.get(name)?))));
        copy.env("PGUSER", user).env("PGPASSWORD", &resource.env["PGPASSWORD"]).env("PGDATABASE", &new);
        let output = copy.stderr(Stdio::piped()).output().await.with_context(loading)?;
        let _ = std::fs::remove_dir_all(&dir); // the next load tries again
        if !output.status.success() {
            let stderr = &output.stderr[output.stderr.len().saturating_sub(MAX_QUOTED_BYTES)..];
            self.remove(&new).await?;
            return Err(failure(format!(
                "database {database} cannot be loaded: {}",
                String::from_utf8_lossy(stderr).trim()
            )));
        }

        // The same check as after a load into an instance.
        let saved_rows = count_rows(self.saved.connect(saved_database).await?).await.with_context(loading)?;
        let loaded_rows = count_rows(self.connect_to(&new).await?).await.with_context(loading)?;
        if let Some(difference) = row_counts::difference(&saved_rows, &loaded_rows) {
            self.remove(&new).await?;
            return Err(failure(format!("the copy of database {database} is incomplete: {difference}")));
        }

        let settings = dump_header::read(&mut self.saved.connect("postgres").await?, saved_user, saved_database)
            .await
            .with_context(loading)?;
        dump_header::apply(&mut self.connect().await?, user, &new, &settings).await.with_context(loading)
    }

    /// Renames a loaded database into place. The old one stays until [`Databases::hand_over_replaced`].
    pub(crate) async fn switch(&self, resource: &Resource) -> Result<()> {
        let credentials = self.credentials(resource)?;
        self.rotate(&credentials.new_name(), credentials.database, &credentials.old_name()).await
    }

    pub(crate) async fn switch_back(&self, resource: &Resource) -> Result<()> {
        let credentials = self.credentials(resource)?;
        self.rotate(&credentials.old_name(), credentials.database, &credentials.new_name()).await
    }

    /// Renames `database` to `old`, if it exists, and `new` to `database`, in one transaction.
    async fn rotate(&self, new: &str, database: &str, old: &str) -> Result<()> {
        let switching = || format!("replace database {database}");
        let exists = self.exists(database).await?;
        let mut sql = self.connect().await?;
        let deadline = Instant::now() + RENAME_TIMEOUT;
        loop {
            sqlx::query(DISCONNECT).bind(vec![database, new]).execute(&mut sql).await.with_context(switching)?;
            let mut transaction = sql.begin().await.with_context(switching)?;
            let renamed = async {
                if exists {
                    let rename = format!("ALTER DATABASE \"{database}\" RENAME TO \"{old}\"");
                    transaction.execute(AssertSqlSafe(rename)).await?;
                }
                let rename = format!("ALTER DATABASE \"{new}\" RENAME TO \"{database}\"");
                transaction.execute(AssertSqlSafe(rename)).await?;
                transaction.commit().await
            };
            match renamed.await {
                Ok(()) => return Ok(()),
                // A client has reconnected.
                Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_DELAY).await,
                Err(err) => return Err(err).with_context(switching),
            }
        }
    }

    async fn exists(&self, database: &str) -> Result<bool> {
        let exists = sqlx::query_scalar("SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)").bind(database);
        exists.fetch_one(&mut self.connect().await?).await.with_context(|| format!("look for database {database}"))
    }

    pub(crate) async fn has_replaced(&self, resource: &Resource) -> Result<bool> {
        self.exists(&self.credentials(resource)?.old_name()).await
    }

    /// Transfers the data that a switch of `resource` has replaced to the role and the database name of `kept`.
    pub(crate) async fn hand_over_replaced(&self, resource: &Resource, kept: &Resource) -> Result<()> {
        let (live, kept) = (self.credentials(resource)?, self.credentials(kept)?);
        let old = live.old_name();
        let keeping = || format!("keep the replaced database {old}");

        // `REASSIGN OWNED` takes the role's other databases too, so the same transaction gives the live one back. The app may have
        // set a search path for its database, which must not apply to a superuser.
        let statements = format!(
            r#"SET search_path = pg_catalog; SET statement_timeout = 0;
            CREATE ROLE "{keeper}" LOGIN PASSWORD '{password}'; COMMENT ON ROLE "{keeper}" IS '{{}}';
            REASSIGN OWNED BY "{user}" TO "{keeper}"; ALTER DATABASE "{database}" OWNER TO "{user}""#,
            keeper = kept.user,
            password = kept.password,
            user = live.user,
            database = live.database,
        );
        let mut sql = self.connect_to(&old).await?;
        for statement in ["SET ROLE NONE; SET default_transaction_read_only = off", &statements] {
            catalog::change(&mut sql, statement).await.with_context(keeping)?;
        }
        let _ = sql.close().await; // the renaming ends the session otherwise
        self.rotate(&old, kept.database, &kept.old_name()).await
    }

    /// Removes a database that was loaded, but is not in place.
    pub(crate) async fn drop_loaded(&self, resource: &Resource) -> Result<()> {
        self.remove(&self.credentials(resource)?.new_name()).await
    }

    async fn remove(&self, name: &str) -> Result<()> {
        let statement = format!("DROP DATABASE IF EXISTS \"{name}\" WITH (FORCE)");
        self.connect()
            .await?
            .execute(AssertSqlSafe(statement))
            .await
            .with_context(|| format!("drop database {name}"))?;
        Ok(())
    }
}

/// Takes the connection of a superuser to an app's database.
async fn count_rows(mut sql: PgConnection) -> sqlx::Result<BTreeMap<String, u64>> {
    // The app's settings for its database must not apply.
    for statement in ["SET ROLE NONE; SET search_path = pg_catalog", WITHOUT_TIMEOUTS, "BEGIN READ ONLY"] {
        sql.execute(statement).await?;
    }
    let rows = dump_header::count_rows(&mut sql).await?;
    sql.close().await?;
    Ok(rows)
}

/// Whether a name is safe in SQL and short enough for a suffix. Providers create only such names.
fn is_safe_identifier(name: &str) -> bool {
    (1..=50).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}
