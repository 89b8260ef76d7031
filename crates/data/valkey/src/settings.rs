//! A peer's settings, and the server's configuration file.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use flynn_sirenia::variables::{InvalidVariable, Variables};
use flynn_types::rotation::password_hash;
use flynn_types::secret::Secret;

use crate::PORT;

pub(crate) const ADMIN_USER: &str = "flynn";
/// As the number of replicas that a write needs, this refuses all writes.
pub(crate) const UNREACHABLE_REPLICA_COUNT: &str = "1000000";

/// `CONFIG GET` would show the replication password, and `MIGRATE` would open connections from the peer's address. Dumps
/// need `SYNC`; without `REPLCONF`, its caller cannot acknowledge anything. BullMQ finds its workers with `CLIENT LIST`.
const APP_RIGHTS: &str =
    "sanitize-payload ~* &* +@all -@admin -migrate +sync +client|list +role +lastsave +monitor +slowlog +latency";

#[derive(Clone, Debug)]
pub struct Settings {
    pub(crate) volume: PathBuf,
    listen: IpAddr,
    pub(crate) admin_password: Secret,
    /// Holds only until the first rotation.
    pub(crate) app_password: Secret,
    /// Whether the server evicts keys and stores nothing.
    pub(crate) cache: bool,
    pub(crate) memory_bytes: u64,
}

impl Settings {
    pub fn from_vars(
        volume: PathBuf,
        listen: IpAddr,
        vars: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, InvalidVariable> {
        let variables = Variables(vars);
        Ok(Self {
            volume,
            listen,
            admin_password: variables.password("ADMIN_PASSWORD")?,
            app_password: variables.password("REDIS_PASSWORD")?,
            cache: vars("CACHE").as_deref() == Some("true"),
            memory_bytes: variables.server_memory()?,
        })
    }

    pub(crate) fn local_address(&self) -> SocketAddr {
        SocketAddr::new(if self.listen.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { self.listen }, PORT)
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.volume.join("db")
    }

    pub(crate) fn append_only_dir(&self) -> PathBuf {
        self.data_dir().join("appendonlydir")
    }

    /// Holds a dump while it is checked and loaded.
    pub(crate) fn scratch_dir(&self) -> PathBuf {
        self.volume.join("scratch")
    }

    /// Returns the password with which dumps and loads log in as the app, whose own password the peer may not know.
    pub(crate) fn tool_password(&self) -> Secret {
        password_hash(&format!("tools {}", self.admin_password.expose())).into()
    }

    /// Returns the access rules that set all passwords of the app's user.
    pub(crate) fn password_rules(&self, hashes: &[String]) -> Vec<String> {
        hashes.iter().map(|hash| format!("#{hash}")).chain([password_rule(&self.tool_password())]).collect()
    }

    /// Returns the configuration of a server that refuses writes and replicates from nobody.
    pub(crate) fn configuration(&self, standby: bool, password_hashes: &[String]) -> String {
        let memory = self.memory_bytes;
        // A persistent server forks to rewrite its file, which can double its memory.
        let (append_only, policy, max_memory) =
            if self.cache { ("no", "allkeys-lru", memory / 3 * 2) } else { ("yes", "noeviction", memory / 2) };

        let mut lines = vec![
            format!("bind {}", self.listen),
            format!("port {PORT}"),
            format!("dir \"{}\"", self.data_dir().display()),
            "save \"\"".to_owned(),
            format!("appendonly {append_only}"),
            "appendfsync everysec".to_owned(),
            "shutdown-on-sigterm nosave force".to_owned(),
            format!("maxmemory {max_memory}"),
            format!("maxmemory-policy {policy}"),
            format!("maxmemory-clients {}", memory / 4),
            format!("client-output-buffer-limit replica {} 0 0", memory / 4),
            format!("repl-backlog-size {}", (memory / 64).min(64 << 20)),
            "repl-diskless-sync-delay 0".to_owned(),
            format!("min-replicas-to-write {UNREACHABLE_REPLICA_COUNT}"),
            "min-replicas-max-lag 5".to_owned(),
            format!("primaryauth {}", self.admin_password.expose()),
            format!("user {ADMIN_USER} on {} ~* &* +@all", password_rule(&self.admin_password)),
            format!("user default on {} {APP_RIGHTS}", self.password_rules(password_hashes).join(" ")),
        ];
        if standby {
            lines.push(format!("replicaof {} 0", self.local_address().ip()));
        }
        lines.join("\n")
    }
}

/// Returns the access rule that sets a password without showing it.
pub(crate) fn password_rule(password: &Secret) -> String {
    format!("#{}", password_hash(password.expose()))
}
