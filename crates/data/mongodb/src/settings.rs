//! A peer's settings, and the server's options.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use aws_lc_rs::digest;
use flynn_sirenia::variables::{InvalidVariable, Variables};
use flynn_types::secret::Secret;

use crate::PORT;
use crate::replica_set::SET_NAME;

const DEFAULT_OPLOG_BYTES: u64 = 1 << 30;

const PARAMETERS: [&str; 5] = [
    "enableLocalhostAuthBypass=false",
    "diagnosticDataCollectionEnabled=false",
    // The peer has handed over before it sends a signal. The server would linger for 15 seconds more.
    "shutdownTimeoutMillisForSignaledShutdown=100",
    // A new primary acknowledges nothing while its secondary still waits for the log of a host that has vanished.
    "oplogNetworkTimeoutBufferSeconds=2",
    "oplogFetcherSteadyStateMaxFetcherRestarts=0",
];

#[derive(Clone, Debug)]
pub struct Settings {
    pub(crate) volume: PathBuf,
    listen: IpAddr,
    pub(crate) admin_password: Secret,
    pub(crate) memory_bytes: u64,
    /// Applies only to a new volume.
    oplog_bytes: u64,
    /// The size limit of a database that has none of its own, or 0.
    pub(crate) default_size_bytes: u64,
    pub(crate) disk_reserve_bytes: Option<u64>,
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
            memory_bytes: variables.server_memory()?,
            oplog_bytes: variables.size("OPLOG_SIZE")?.filter(|bytes| *bytes > 0).unwrap_or(DEFAULT_OPLOG_BYTES),
            default_size_bytes: variables.size("APP_SIZE")?.unwrap_or(0),
            disk_reserve_bytes: variables.size("DISK_RESERVE")?,
        })
    }

    pub(crate) fn local_address(&self) -> SocketAddr {
        SocketAddr::new(if self.listen.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { self.listen }, PORT)
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.volume.join("db")
    }

    /// Holds the files of dumps that are being loaded. It is emptied whenever the server starts.
    pub(crate) fn scratch_dir(&self) -> PathBuf {
        self.volume.join("scratch")
    }

    pub(crate) fn key_file(&self) -> PathBuf {
        self.volume.join("key")
    }

    /// Returns the secret by which members know each other. A key file allows fewer characters than a password.
    pub(crate) fn member_key(&self) -> String {
        hex::encode(digest::digest(&digest::SHA256, self.admin_password.expose().as_bytes()))
    }

    pub(crate) fn server_options(&self) -> Vec<String> {
        // Connections, sorts and the kernel's cache need the rest. The server accepts no less than a quarter of a gigabyte.
        let cache_gigabytes = (self.memory_bytes as f64 / f64::from(1 << 30) / 4.0).max(0.25);

        let mut options = vec![
            format!("--bind_ip={}", self.listen),
            format!("--port={PORT}"),
            format!("--dbpath={}", self.data_dir().display()),
            format!("--keyFile={}", self.key_file().display()),
            format!("--replSet={SET_NAME}"),
            format!("--oplogSize={}", self.oplog_bytes >> 20),
            format!("--wiredTigerCacheSizeGB={cache_gigabytes:.2}"),
            "--nounixsocket".to_owned(),
            "--quiet".to_owned(),
        ];
        options.extend(PARAMETERS.map(|parameter| format!("--setParameter={parameter}")));
        options
    }
}
