//! PgBouncer, which lets many connections of an app take turns at a few connections to the server.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::process::ExitStatus;
use std::time::Duration;

use flynn_sirenia::{Handle, PeerSnapshot};
use flynn_types::sirenia::Role;
use tokio::net::TcpStream;
use tokio::process::Command;
use tracing::warn;

use crate::database::Postgres;
use crate::programs::Programs;
use crate::tls::{CERTIFICATE_FILE, KEY_FILE};

const PROGRAM: &str = "/usr/sbin/pgbouncer";
/// PgBouncer refuses a connection with a setting that it cannot carry from one server connection to the next. Drivers
/// send these only to get what the server does anyway. Ignoring a timeout or a search path would mislead the app.
const IGNORED_SETTINGS: &str = "extra_float_digits, jit, ssl_renegotiation_limit";
/// Closes the connections of the role `$1` at the pooler's console. A client that has left meanwhile is no failure.
///
/// The second column is the user and the last one the id. The application's name between them may have any printable character.
const DISCONNECT: &str = r#"set -eo pipefail
psql -XA --command='SHOW CLIENTS' |
  awk -F '|' -v role="$1" '$2 == role && $NF ~ /^[0-9]+$/ { print "KILL_CLIENT " $NF ";" }' |
  psql -Xq >/dev/null"#;
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// Runs the pooler only while the peer is the primary, so that its clients look for the new one after a failover.
pub(crate) async fn run(database: &Postgres, peer: &Handle, address: Option<SocketAddr>) -> Infallible {
    let Some(address) = address else { return std::future::pending().await };
    let is_primary =
        |snapshot: &PeerSnapshot| snapshot.config.as_ref().is_some_and(|config| config.role == Role::Primary);
    let mut snapshots = peer.watch();

    while snapshots.wait_for(is_primary).await.is_ok() {
        let outcome = tokio::select! {
            _ = snapshots.wait_for(|snapshot| !is_primary(snapshot)) => None,
            outcome = serve(database, address) => Some(outcome),
        };
        if let Some(outcome) = outcome {
            warn!(?outcome, "the connection pooler has ended: starting it again");
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
    std::future::pending().await
}

async fn serve(database: &Postgres, address: SocketAddr) -> io::Result<ExitStatus> {
    let (settings, data) = (&database.settings, database.volume_dir.database());
    let [users_file, file] = ["pgbouncer.users", "pgbouncer.ini"].map(|name| settings.volume.join(name));
    let (ip, port, server_port, data, users) =
        (address.ip(), address.port(), settings.port, data.display(), users_file.display());

    // The pooler connects to the job's own address, because the server trusts its superuser on loopback.
    let text = format!(
        "[databases]
* = host={ip} port={server_port}

[pgbouncer]
listen_addr = {ip}
listen_port = {port}
listen_backlog = 1024
unix_socket_dir =
auth_type = scram-sha-256
auth_file = {users}
auth_user = flynn
admin_users = flynn
auth_dbname = postgres
auth_query = SELECT rolname, rolpassword FROM pg_authid WHERE rolname = $1 AND rolcanlogin AND NOT rolsuper
pool_mode = transaction
default_pool_size = 20
max_client_conn = 8000
max_user_client_connections = 2000
max_prepared_statements = 200
ignore_startup_parameters = {IGNORED_SETTINGS}
server_login_retry = 1
server_tls_sslmode = disable
client_tls_sslmode = prefer
client_tls_cert_file = {data}/{CERTIFICATE_FILE}
client_tls_key_file = {data}/{KEY_FILE}
log_connections = 0
log_disconnections = 0
log_stats = 0
"
    );
    let password = settings.password.current.expose().replace('"', "\"\"");
    database.volume_dir.write_unsynced(&users_file, &format!("\"flynn\" \"{password}\"\n"))?;
    database.volume_dir.write_unsynced(&file, &text)?;
    database.programs.command(PROGRAM).arg(file).status().await
}

/// Closes a role's connections to the pooler, which checks a password only when its client connects.
pub(crate) async fn disconnect(database: &Postgres, address: SocketAddr, role: &str) -> io::Result<()> {
    if TcpStream::connect(address).await.is_err() {
        return Ok(());
    }

    let mut command = Command::new("bash");
    command.args(["-c", DISCONNECT, "-", role]).kill_on_drop(true);
    command.env_clear().env("PATH", Programs::client_search_path());
    command.env("PGHOST", address.ip().to_string()).env("PGPORT", address.port().to_string());
    command.env("PGDATABASE", "pgbouncer").env("PGCONNECT_TIMEOUT", "10");
    command.env("PGUSER", "flynn").env("PGPASSWORD", database.settings.password.current.expose());

    let output = command.output().await?;
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}
