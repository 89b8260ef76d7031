//! A peer's settings, the layout of its volume, and the server's configuration file.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use flynn_sirenia::variables::{InvalidVariable, Variables};
use flynn_types::database::DatabaseLimits;
use flynn_types::secret::Secret;

use crate::PORT;

const MIB: u64 = 1 << 20;

// Paths on the volume.
/// Everything that a copy replaces.
pub(crate) const DATABASE_DIR: &str = "db";
pub(crate) const DATA_DIR: &str = "db/data";
pub(crate) const BINARY_LOG_DIR: &str = "db/binlog";
pub(crate) const RELAY_LOG_DIR: &str = "db/relay";
/// A database that is being created or copied.
pub(crate) const NEW_DATABASE_DIR: &str = "new";
pub(crate) const NEW_DATA_DIR: &str = "new/data";
pub(crate) const OLD_DATABASE_DIR: &str = "old";
pub(crate) const TRASH_DIR: &str = "trash";
/// Exists once the volume has had a database.
pub(crate) const USED_FILE: &str = "had_database";
/// Emptied before each start.
pub(crate) const RUN_DIR: &str = "run";
pub(crate) const SOCKET_FILE: &str = "run/socket";
pub(crate) const CONFIGURATION_FILE: &str = "run/my.cnf";
pub(crate) const CERTIFICATE_FILE: &str = "run/server.crt";
pub(crate) const KEY_FILE: &str = "run/server.key";

#[derive(Clone, Debug)]
pub struct Settings {
    pub(crate) volume: PathBuf,
    listen: IpAddr,
    pub(crate) admin_password: Secret,
    pub(crate) memory_bytes: u64,
    /// Below this much free space, apps may grow only a little. The default depends on the disk.
    pub(crate) disk_reserve_bytes: Option<u64>,
    /// How much of its log a server keeps for a standby that is behind. A standby that needs more takes a full copy.
    pub(crate) standby_log_bytes: u64,
    default_limits: DatabaseLimits,
}

impl Settings {
    pub fn from_vars(
        volume: PathBuf,
        listen: IpAddr,
        vars: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, InvalidVariable> {
        let variables = Variables(vars);
        let mut default_limits = DatabaseLimits::default();
        default_limits.connections = variables.count("APP_CONNECTIONS")?.or(Some(100));
        default_limits.size_bytes = variables.size("APP_SIZE")?.or(Some(0));
        default_limits.temp_bytes = variables.size("APP_TEMP_FILES")?.or(Some(10 << 30));
        Ok(Self {
            volume,
            listen,
            admin_password: variables.password("ADMIN_PASSWORD")?,
            memory_bytes: variables.server_memory()?,
            disk_reserve_bytes: variables.size("DISK_RESERVE")?,
            standby_log_bytes: variables.size("BINLOG_KEEP_SIZE")?.unwrap_or(2 << 30),
            default_limits,
        })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.volume.join(name)
    }

    /// Returns an option of a program whose value is a path on the volume.
    pub(crate) fn path_option(&self, option: &str, name: &str) -> String {
        format!("--{option}={}", self.path(name).display())
    }

    pub(crate) fn local_ip(&self) -> IpAddr {
        if self.listen.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { self.listen }
    }

    pub(crate) fn query_memory_bytes(&self) -> u64 {
        (self.memory_bytes / 4).max(128 * MIB)
    }

    pub(crate) fn limits_in_force(&self, mut own: DatabaseLimits) -> DatabaseLimits {
        own.connections = own.connections.or(self.default_limits.connections);
        own.size_bytes = own.size_bytes.or(self.default_limits.size_bytes);
        own.temp_bytes = own.temp_bytes.or(self.default_limits.temp_bytes);
        own
    }

    pub(crate) fn configuration(&self) -> String {
        let mut text = include_str!("my.cnf").to_owned();
        text += &format!("\nbind_address = {}\n", self.listen);

        for (name, value) in [
            ("port", u64::from(PORT)),
            // New at each start, so that a GTID never stands for two transactions, and a former primary does not skip
            // its own transactions when it receives them again.
            ("server_id", rand::random_range(2..1 << 31)),
            // The rest is for connections, and for the programs that copy and dump.
            ("innodb_buffer_pool_size", (self.memory_bytes.saturating_sub(256 * MIB) / 2).max(32 * MIB)),
            ("innodb_log_file_size", (self.memory_bytes / MIB / 16).clamp(96, 512) * MIB),
            ("max_session_mem_used", self.query_memory_bytes()),
            ("maximum_max_session_mem_used", self.query_memory_bytes()),
        ] {
            text += &format!("{name} = {value}\n");
        }

        for (name, path) in [
            ("datadir", self.path(DATA_DIR)),
            ("log_bin", self.path(BINARY_LOG_DIR).join("binlog")),
            ("relay_log", self.path(RELAY_LOG_DIR).join("relay")),
            // After a crash, these two may be torn or name deleted logs. The peer needs neither.
            ("master_info_file", self.path(RUN_DIR).join("master.info")),
            ("relay_log_info_file", self.path(RUN_DIR).join("relay.info")),
            ("pid_file", self.path(RUN_DIR).join("pid")),
            ("tmpdir", self.path(RUN_DIR)),
            ("socket", self.path(SOCKET_FILE)),
            ("ssl_cert", self.path(CERTIFICATE_FILE)),
            ("ssl_key", self.path(KEY_FILE)),
        ] {
            text += &format!("{name} = \"{}\"\n", path.display());
        }
        text
    }
}
