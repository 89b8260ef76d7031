//! Sends commands to PgBouncer's console. They go through `psql`, because the console knows only the simple query protocol.

use std::io;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use flynn_types::secret::Secret;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Split};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::programs::Programs;
use crate::sql::POLL_INTERVAL;

const CONSOLE_DATABASE: &str = "pgbouncer";
/// A login that takes longer is waiting for a primary that has failed.
const LOGIN_TIMEOUT: Duration = Duration::from_millis(500);
/// A pooler that stays silent for longer is on a host that is lost or cut off.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(8);

/// A session at the console, which ends when it is dropped.
pub(super) struct Console {
    _psql: Child,
    input: ChildStdin,
    output: Split<BufReader<ChildStdout>>,
}

pub(super) struct Client {
    id: u64,
    role: String,
}

impl Console {
    /// Fails only if `psql` cannot start. The first command fails if the pooler cannot be reached.
    pub(super) fn open(address: SocketAddr, password: &Secret) -> io::Result<Self> {
        let mut command = Command::new("psql");
        command.args(["--no-psqlrc", "--no-align", "--pset=footer=off", "--quiet"]).kill_on_drop(true);
        command.env_clear().env("PATH", Programs::client_search_path());
        command.env("PGHOST", address.ip().to_string()).env("PGPORT", address.port().to_string());
        command.env("PGDATABASE", CONSOLE_DATABASE).env("PGCONNECT_TIMEOUT", "10");
        command.env("PGSSLMODE", "disable").env("PGGSSENCMODE", "disable");
        // An app that has got the address of a dead pooler could otherwise ask for the password in clear text.
        command.env("PGREQUIREAUTH", "scram-sha-256");
        command.env("PGUSER", "flynn").env("PGPASSWORD", password.expose());

        let mut psql = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (input, output) = psql.stdin.take().zip(psql.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { _psql: psql, input, output: BufReader::new(output).split(b'\n') })
    }

    /// Holds back new transactions, and returns when the open ones have ended. Cancelling the call does not end the pause.
    pub(super) async fn pause(mut self) -> io::Result<()> {
        // A pause aborts the logins to the server. PgBouncer counts them as failed, and would refuse the first queries after the
        // pause. So the pools stop growing first, until the settings are read again.
        self.run("SET default_pool_size = 1").await?;
        let deadline = Instant::now() + LOGIN_TIMEOUT;
        while self.is_logging_in().await? && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }

        self.run("PAUSE").await.map(drop)
    }

    async fn is_logging_in(&mut self) -> io::Result<bool> {
        let table = self.run("SHOW POOLS").await?;
        let column = table.first().and_then(|header| header.rsplit('|').position(|name| name == "sv_login"));
        let column = column.ok_or_else(|| io::Error::other("PgBouncer's SHOW POOLS has no column sv_login"))?;
        Ok(table[1..].iter().filter_map(|pool| pool.rsplit('|').nth(column)).any(|count| count != "0"))
    }

    /// Reads the settings again, and ends a pause if there is one.
    pub(super) async fn reload_and_resume(mut self) -> io::Result<()> {
        self.run("RELOAD; RESUME").await.map(drop)
    }

    /// Lists the clients, without those of the console.
    pub(super) async fn clients(&mut self) -> io::Result<Vec<Client>> {
        // The id is counted from the end, because the application's name before it may have any printable character.
        let client = |row: &String| match row.split('|').collect::<Vec<_>>()[..] {
            [_, role, database, .., id] if database != CONSOLE_DATABASE => {
                Some(Client { id: id.parse().ok()?, role: role.to_owned() })
            }
            _ => None,
        };
        Ok(timeout(SILENCE_TIMEOUT, self.run("SHOW CLIENTS")).await??.iter().filter_map(client).collect())
    }

    /// Closes a role's connections. PgBouncer checks a password only when its client connects.
    pub(super) async fn disconnect(mut self, role: &str) -> io::Result<()> {
        for client in self.clients().await?.iter().filter(|client| client.role == role) {
            timeout(SILENCE_TIMEOUT, self.run(&format!("KILL_CLIENT {}", client.id))).await??;
        }
        Ok(())
    }

    /// Returns the result's header and rows. A refused command is no failure: a client may have left, or a pause may never have begun.
    async fn run(&mut self, command: &str) -> io::Result<Vec<String>> {
        // The mark is random, because clients choose some of the text in a result.
        let end_mark = rand::random::<u128>().to_string();
        self.input.write_all(format!("{command};\n\\echo {end_mark}\n").as_bytes()).await?;

        let mut lines = Vec::new();
        while let Some(line) = self.output.next_segment().await? {
            if line == end_mark.as_bytes() {
                return Ok(lines);
            }
            lines.push(String::from_utf8_lossy(&line).into_owned());
        }
        Err(io::Error::other("the connection to PgBouncer's console has failed: see this job's log"))
    }
}
