//! A temporary PostgreSQL server for the databases of a backup.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use flynn_postgres::{Account, Programs};
use sqlx::postgres::{PgConnectOptions, PgConnection, PgSslMode};
use sqlx::{ConnectOptions as _, Connection as _};
use tokio::io::{AsyncRead, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::Instant;

use crate::error::{Result, ResultExt as _, failure};
use crate::report;

/// No dump contains this role, so all of the dump's roles are created unchanged.
const USER: &str = "flynn_restore";
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The data need not survive a crash. The server listens only on a Unix socket.
const SETTINGS: [&str; 8] = [
    "listen_addresses=",
    "fsync=off",
    "full_page_writes=off",
    "synchronous_commit=off",
    "autovacuum=off",
    "wal_level=minimal",
    "max_wal_senders=0",
    "max_wal_size=4GB",
];

/// Harmless errors that every dump causes in a new server.
const EXPECTED_ERRORS: [&str; 5] = [
    "current user cannot be dropped",
    "required by the database system",
    "already exists",
    "is being accessed by other users",
    "cannot drop the currently open",
];
/// Since version 16, PostgreSQL accepts as the grantor of a role only that role's administrator, or the server's first user. The
/// first user of a dump is an ordinary superuser here. Roles are granted before the dump connects to its first database.
const WITHOUT_GRANTORS: &str = r"LC_ALL=C sed '1,/^\\connect / s/^\(GRANT .*\) GRANTED BY .*;$/\1;/'";
const MAX_REPORTED_ERRORS: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strictness {
    /// A restore saves what it can.
    Warn,
    /// A proof fails at any error, and if a table has fewer rows than the dump.
    Fail,
}

pub(crate) struct Server {
    dir: PathBuf,
    account: Option<Account>,
    /// Killed on drop.
    _process: Child,
}

impl Server {
    pub(crate) async fn start(dir: &Path) -> Result<Self> {
        let creating = || format!("start a server in {}", dir.display());
        let account = Account::of_server().with_context(creating)?;
        if let Some(Account { uid, gid }) = account {
            std::os::unix::fs::chown(dir, Some(uid), Some(gid)).with_context(creating)?;
        }
        let programs = Programs::newest(account).with_context(creating)?;
        let data = dir.join("databases");
        let initdb = programs.run("initdb", |command| {
            command.arg("--pgdata").arg(&data).arg("--username").arg(USER);
            command.args(["--encoding=UTF8", "--locale=C.UTF-8", "--auth=trust", "--no-sync", "--no-instructions"]);
        });
        initdb.await.with_context(creating)?;
        let log = std::fs::File::create(dir.join("server.log")).with_context(creating)?;
        let mut server = programs.command("postgres");
        server.arg("-D").arg(&data).arg("-k").arg(dir);
        for setting in SETTINGS {
            server.args(["-c", setting]);
        }
        let process = server.stdout(Stdio::null()).stderr(log).spawn().with_context(creating)?;
        let server = Self { dir: dir.to_owned(), account, _process: process };
        let deadline = Instant::now() + START_TIMEOUT;
        while let Err(err) = server.connect("postgres").await {
            if Instant::now() > deadline {
                return Err(err);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(server)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) async fn connect(&self, database: &str) -> Result<PgConnection> {
        let options = PgConnectOptions::new_without_pgpass().socket(&self.dir).username(USER).database(database);
        let options = options.ssl_mode(PgSslMode::Disable).disable_statement_logging();
        PgConnection::connect_with(&options)
            .await
            .with_context(|| format!("connect to database {database} of the backup"))
    }

    /// Returns the environment variables for connecting to a database of the backup.
    pub(crate) fn environment(&self, database: &str) -> [(String, String); 3] {
        let dir = self.dir.display().to_string();
        [("PGHOST", dir), ("PGUSER", USER.to_owned()), ("PGDATABASE", database.to_owned())]
            .map(|(name, value)| (name.to_owned(), value))
    }

    /// Returns a script that runs as the server's user, with a clean environment.
    pub(crate) fn bash(&self, script: &str) -> Command {
        let mut command = Command::new("/bin/bash");
        command.arg("-c").arg(script);
        command.env_clear().env("PATH", Programs::client_search_path()).env("LC_ALL", "C.UTF-8");
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
        if let Some(Account { uid, gid }) = self.account {
            command.uid(uid).gid(gid);
        }
        command
    }

    /// Loads a compressed dump of all databases.
    pub(crate) async fn load(&self, mut dump: impl AsyncRead + Unpin, strictness: Strictness) -> Result<()> {
        let loading = || "load the databases of the backup".to_owned();
        let log = self.dir.join("load.log");
        let checks = if strictness == Strictness::Fail { r#"| LC_ALL=C awk "$CHECKS""# } else { "" };
        let mut psql = self.bash(&format!(
            "set -o pipefail; gzip --decompress {checks} | {WITHOUT_GRANTORS} | psql --quiet --output=/dev/null"
        ));
        psql.env("CHECKS", include_str!("count_rows.awk"));
        psql.envs(self.environment("postgres")).stdin(Stdio::piped());
        let mut psql = psql.stderr(std::fs::File::create(&log).with_context(loading)?).spawn().with_context(loading)?;
        let mut input = psql.stdin.take().ok_or_else(|| failure("psql takes no input"))?;
        // Drain the dump even if loading fails, so that the sender does not block.
        if tokio::io::copy(&mut dump, &mut input).await.is_err() || input.shutdown().await.is_err() {
            tokio::io::copy(&mut dump, &mut tokio::io::sink()).await.with_context(loading)?;
        }
        drop(input);
        let status = psql.wait().await.with_context(loading)?;
        let stderr = String::from_utf8_lossy(&std::fs::read(&log).with_context(loading)?).into_owned();
        let errors: Vec<_> = unexpected(&stderr).collect();
        if let Some(first) = errors.first().filter(|_| strictness == Strictness::Fail) {
            return Err(failure(*first));
        }
        if !status.success() {
            let last = errors.last().copied().or(stderr.lines().last()).unwrap_or_default();
            return Err(failure(format!("the databases of the backup cannot be loaded ({status}): {last}")));
        }
        errors.iter().take(MAX_REPORTED_ERRORS).for_each(|error| report(error));
        if errors.len() > MAX_REPORTED_ERRORS {
            report(&format!("and {} more such errors", errors.len() - MAX_REPORTED_ERRORS));
        }
        Ok(())
    }
}

/// Returns the unexpected errors.
fn unexpected(stderr: &str) -> impl Iterator<Item = &str> {
    let errors = stderr.lines().filter(|line| ["ERROR:", "FATAL:", "error:"].iter().any(|word| line.contains(word)));
    errors.filter(|line| !EXPECTED_ERRORS.iter().any(|text| line.contains(text)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn expected_errors_are_not_reported() {
        let stderr =
            "psql:<stdin>:14: ERROR:  role \"flynn\" already exists\nNOTICE: x\npsql:<stdin>:20: ERROR:  no such type";
        assert_eq!(super::unexpected(stderr).collect::<Vec<_>>(), ["psql:<stdin>:20: ERROR:  no such type"]);
    }
}
