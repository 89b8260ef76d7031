//! PgBouncer's configuration files. Pure.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use flynn_types::secret::Secret;

use crate::tls::{CERTIFICATE_FILE, KEY_FILE};

pub(super) const SETTINGS_FILE: &str = "pgbouncer.ini";
pub(super) const USERS_FILE: &str = "pgbouncer.users";

/// PgBouncer refuses a connection with a setting that it cannot carry from one server connection to the next. Drivers
/// send these only to get what the server does anyway. Ignoring a timeout or a search path would mislead the app.
const IGNORED_SETTINGS: &str = "extra_float_digits, jit, ssl_renegotiation_limit";

pub(super) struct Configuration<'a> {
    pub(super) listen: SocketAddr,
    pub(super) primary_host: &'a str,
    /// The port at which the pooler looks up passwords.
    pub(super) server_port: u16,
    /// The port to which the pooler sends the transactions of apps.
    pub(super) upstream_port: u16,
    /// After a failed login to the server, the pooler refuses queries for this long.
    pub(super) login_retry_delay: Duration,
    /// Verifies a primary in another job. A lost primary's address may pass to an app, which could ask for the peers' password.
    pub(super) authority_file: Option<&'a Path>,
    pub(super) users_file: &'a Path,
    pub(super) certificate_dir: &'a Path,
}

impl Configuration<'_> {
    pub(super) fn settings(&self) -> String {
        let Self { listen, primary_host, server_port, upstream_port, .. } = self;
        let (ip, port) = (listen.ip(), listen.port());
        let (users_file, certificate_dir) = (self.users_file.display(), self.certificate_dir.display());
        let retry_seconds = self.login_retry_delay.as_secs_f32();
        let server_tls = match self.authority_file {
            Some(file) => format!("server_tls_sslmode = verify-ca\nserver_tls_ca_file = {}", file.display()),
            None => "server_tls_sslmode = disable".to_owned(),
        };

        format!(
            "[databases]
postgres = host={primary_host} port={server_port} pool_size=1
* = host={primary_host} port={upstream_port}

[pgbouncer]
listen_addr = {ip}
listen_port = {port}
listen_backlog = 1024
unix_socket_dir =
auth_type = scram-sha-256
auth_file = {users_file}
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
server_login_retry = {retry_seconds}
{server_tls}
client_tls_sslmode = prefer
client_tls_cert_file = {certificate_dir}/{CERTIFICATE_FILE}
client_tls_key_file = {certificate_dir}/{KEY_FILE}
log_connections = 0
log_disconnections = 0
log_stats = 0
"
        )
    }
}

pub(super) fn users(password: &Secret) -> String {
    format!("\"flynn\" \"{}\"\n", password.expose().replace('"', "\"\""))
}
