//! The server's configuration files. Pure.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::PathBuf;

use flynn_types::secret::Secret;
use flynn_types::sirenia::PeerId;

use crate::limits::Limits;
use crate::tunables;

/// A value for `synchronous_standby_names` that matches no standby, because peer ids are UUIDs.
const NO_STANDBY: &str = "flynn-nobody";

/// The condition under which a primary acknowledges a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AckPolicy {
    /// Once it is on the primary's own disk, for a singleton.
    Local,
    /// Once this sync also has it on disk.
    Sync(PeerId),
    /// Never acknowledged.
    Never,
}

/// Where a standby streams from.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Upstream {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The password is not part of the configuration, because the server logs every setting that changes.
    pub(crate) password_file: PathBuf,
    /// The upstream's replication slot for this standby. No other peer has a slot with this name.
    pub(crate) slot: String,
}

/// The server's replication mode.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Mode {
    Primary { ack_policy: AckPolicy, writable: bool },
    Standby { source: Option<Upstream> },
}

/// All that `postgresql.conf` depends on.
#[derive(Clone)]
pub(crate) struct Configuration<'a> {
    pub(crate) listen: IpAddr,
    pub(crate) port: u16,
    pub(crate) id: &'a PeerId,
    pub(crate) mode: &'a Mode,
    pub(crate) tunables: &'a BTreeMap<String, String>,
    pub(crate) size: tunables::ServerSize,
    /// Lower bounds for a standby's settings.
    pub(crate) limits: &'a Limits,
    /// The archive's lower bound for `max_slot_wal_keep_size`.
    pub(crate) slot_limit_bytes: u64,
    /// Identifies this version of the file. The server reports it as `flynn.edition` once it has loaded the file.
    pub(crate) revision: u64,
}

/// Settings that are the same on all peers and never change.
const FIXED_SETTINGS: &[(&str, &str)] = &[
    ("unix_socket_directories", ""),
    ("ssl", "on"),
    ("dynamic_shared_memory_type", "posix"),
    // For the peers, the provider and backups, when clients have taken all other connections.
    ("superuser_reserved_connections", "10"),
    // A long statement would otherwise keep its locks until it ends, although its client's host is lost.
    ("client_connection_check_interval", "2s"),
    ("wal_level", "replica"),
    ("max_wal_senders", "15"),
    // Avoids an idle launcher process.
    ("max_logical_replication_workers", "0"),
    ("max_replication_slots", "15"),
    // A commit is acknowledged when the sync has it on disk: `remote_write` loses it when both machines lose power.
    ("synchronous_commit", "on"),
    ("hot_standby", "on"),
    // The feedback would keep the primary from pruning recent row versions. Only a backup reads from a standby, and only if
    // there is no primary when it begins.
    ("hot_standby_feedback", "off"),
    ("max_standby_archive_delay", "30s"),
    ("max_standby_streaming_delay", "30s"),
    ("wal_receiver_status_interval", "10s"),
    ("wal_receiver_timeout", "30s"),
    ("wal_sender_timeout", "30s"),
    // After a promotion, writes wait until the next sync streams again.
    ("wal_retrieve_retry_interval", "200ms"),
    ("recovery_target_timeline", "latest"),
    ("log_destination", "stderr"),
    ("logging_collector", "off"),
    ("log_timezone", "UTC"),
    ("log_min_messages", "LOG"),
    ("timezone", "UTC"),
    ("datestyle", "iso, mdy"),
    ("client_encoding", "UTF8"),
    ("default_text_search_config", "pg_catalog.english"),
    ("password_encryption", "scram-sha-256"),
    // The default algorithm takes 40 % of the time to store data that is already compressed, such as slugs in the blob
    // store.
    ("default_toast_compression", "lz4"),
    // JIT compilation makes short queries slower.
    ("jit", "off"),
    ("shared_preload_libraries", "pg_stat_statements"),
    // Statements such as `ALTER ROLE` would be recorded with their passwords.
    ("pg_stat_statements.track_utility", "off"),
];

impl Configuration<'_> {
    /// Renders `postgresql.conf`.
    pub(crate) fn postgresql_conf(&self) -> String {
        let mut text = String::from("# Written by flynn-postgres whenever it changes; edits are lost.\n");
        let mut set = |name: &str, value: &str| {
            let _ = writeln!(text, "{name} = {}", quoted(value)); // writing to a String cannot fail
        };
        for (name, value) in self.configured() {
            set(name, &value);
        }
        for (name, value) in self.raised() {
            set(name, &value.to_string());
        }
        set("listen_addresses", &self.listen.to_string());
        set("port", &self.port.to_string());
        set("cluster_name", &self.id.0);
        set("log_line_prefix", &format!("{} %m ", self.id.0));
        set("flynn.edition", &self.revision.to_string());
        for (name, value) in self.mode.settings() {
            set(name, &value);
        }
        text
    }

    /// Returns the settings that are the same for a primary and a standby. Of two with one name, the later one counts.
    fn configured(&self) -> Vec<(&str, String)> {
        let mut settings = Vec::new();
        for (name, value) in tunables::effective(self.tunables) {
            if name == "max_slot_wal_keep_size" && tunables::bytes(value) < self.slot_limit_bytes {
                settings.push((name, format!("{}MB", self.slot_limit_bytes >> 20)));
            } else {
                settings.push((name, value.to_owned()));
            }
        }
        settings.extend(FIXED_SETTINGS.iter().map(|&(name, value)| (name, value.to_owned())));
        settings.extend(self.size.lock_settings(self.tunables));
        settings
    }

    /// Returns the settings that a standby must raise above their configured values to match its primary.
    pub(crate) fn raised(&self) -> BTreeMap<&'static str, u64> {
        match self.mode {
            Mode::Primary { .. } => BTreeMap::new(),
            Mode::Standby { .. } => {
                let configured = self.configured();
                self.limits.above(configured.iter().map(|(name, value)| (*name, value.as_str())))
            }
        }
    }

    /// Renders `pg_hba.conf`. The method `md5` uses SCRAM for passwords that are stored as SCRAM verifiers.
    pub(crate) fn pg_hba_conf(&self, is_closed: bool) -> String {
        let own = if self.listen.is_unspecified() { "127.0.0.1".parse().unwrap_or(self.listen) } else { self.listen };
        let bits = if own.is_ipv4() { 32 } else { 128 };
        let mut text = String::from("# TYPE DATABASE USER ADDRESS METHOD\nhost all postgres 127.0.0.1/32 trust\n");
        if own.to_string() != "127.0.0.1" {
            let _ = writeln!(text, "host all postgres {own}/{bits} trust");
        }
        text.push_str(if is_closed { "host all all all reject\n" } else { "host all all all md5\n" });
        text.push_str("host replication flynn all md5\n");
        text
    }
}

impl Mode {
    fn settings(&self) -> Vec<(&'static str, String)> {
        match self {
            Self::Primary { ack_policy, writable } => vec![
                ("synchronous_standby_names", ack_policy.standby_names()),
                ("default_transaction_read_only", if *writable { "off" } else { "on" }.to_owned()),
                // A crash of one connection's process does not need a new primary.
                ("restart_after_crash", "on".to_owned()),
            ],
            Self::Standby { source } => {
                let mut settings = vec![
                    // These apply from the moment the standby is promoted.
                    ("synchronous_standby_names", AckPolicy::Never.standby_names()),
                    ("default_transaction_read_only", "on".to_owned()),
                    ("restart_after_crash", "off".to_owned()),
                ];
                if let Some(source) = source {
                    settings.push(("primary_conninfo", source.conninfo(None)));
                    settings.push(("primary_slot_name", source.slot.clone()));
                }
                settings
            }
        }
    }
}

impl AckPolicy {
    fn standby_names(&self) -> String {
        match self {
            Self::Local => String::new(),
            Self::Sync(id) => format!("\"{}\"", id.0.replace('"', "\"\"")),
            Self::Never => format!("\"{NO_STANDBY}\""),
        }
    }
}

impl Upstream {
    /// Returns a libpq connection string. The application name defaults to `cluster_name`, which is the peer's id.
    pub(crate) fn conninfo(&self, application: Option<&str>) -> String {
        let mut parts =
            vec![("host", self.host.clone()), ("port", self.port.to_string()), ("user", "flynn".to_owned())];
        parts.push(("passfile", self.password_file.display().to_string()));
        parts.push(("connect_timeout", "5".to_owned()));
        parts.extend(application.map(|name| ("application_name", name.to_owned())));
        let parts = parts.iter().map(|(name, value)| {
            let value = value.replace('\\', "\\\\").replace('\'', "\\'");
            format!("{name}='{value}'")
        });
        parts.collect::<Vec<_>>().join(" ")
    }
}

/// Renders a password file of libpq.
pub(crate) fn password_file(password: &Secret) -> String {
    format!("*:*:*:flynn:{}\n", password.expose().replace('\\', r"\\").replace(':', r"\:"))
}

/// Quotes a value for `postgresql.conf`. An unescaped line feed would start another setting.
fn quoted(value: &str) -> String {
    let value = value.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n");
    format!("'{value}'")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(mode: Mode, tunables: &[(&str, &str)]) -> String {
        let tunables = tunables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let id = PeerId("7b".into());
        let listen = "0.0.0.0".parse().unwrap();
        let limits = Limits::read("max_connections setting:  400\n").unwrap();
        let (id, mode, tunables, limits) = (&id, &mode, &tunables, &limits);
        Configuration {
            listen,
            port: 5432,
            id,
            mode,
            tunables,
            size: tunables::ServerSize::Standard,
            limits,
            slot_limit_bytes: 5 << 30,
            revision: 3,
        }
        .postgresql_conf()
    }

    fn value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
        // The last value wins, as in the server.
        text.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "))
    }

    #[test]
    fn the_mode_sets_the_synchronous_standby_and_read_only() {
        let primary = |ack_policy| Mode::Primary { ack_policy, writable: true };
        for (mode, standby_names, read_only) in [
            (primary(AckPolicy::Local), "''", "'off'"),
            (primary(AckPolicy::Sync(PeerId("9c".into()))), "'\"9c\"'", "'off'"),
            (primary(AckPolicy::Never), "'\"flynn-nobody\"'", "'off'"),
            (Mode::Primary { ack_policy: AckPolicy::Local, writable: false }, "''", "'on'"),
            (Mode::Standby { source: None }, "'\"flynn-nobody\"'", "'on'"),
        ] {
            let text = text(mode, &[]);
            assert_eq!(value(&text, "synchronous_standby_names"), Some(standby_names));
            assert_eq!(value(&text, "default_transaction_read_only"), Some(read_only));
            assert_eq!(value(&text, "synchronous_commit"), Some("'on'"));
            assert_eq!(value(&text, "primary_conninfo"), None);
        }
    }

    #[test]
    fn the_archive_only_raises_the_limit_of_slots() {
        for (tunable, expected) in [("4096MB", "'5120MB'"), ("999999kB", "'5120MB'"), ("6GB", "'6GB'")] {
            let text = text(Mode::Standby { source: None }, &[("max_slot_wal_keep_size", tunable)]);
            assert_eq!(value(&text, "max_slot_wal_keep_size"), Some(expected));
        }
    }

    #[test]
    fn a_password_of_any_characters_stays_one_field() {
        assert_eq!(password_file(&r"a:b\c".into()), "*:*:*:flynn:a\\:b\\\\c\n");
    }

    #[test]
    fn a_path_of_any_characters_stays_one_value() {
        let source = Upstream {
            host: "10.0.0.2".into(),
            port: 5432,
            password_file: "a'b\\c\nfsync=off".into(),
            slot: "s".into(),
        };
        assert_eq!(
            source.conninfo(Some("x")),
            "host='10.0.0.2' port='5432' user='flynn' passfile='a\\'b\\\\c\nfsync=off' connect_timeout='5' application_name='x'"
        );
        let text = text(Mode::Standby { source: Some(source) }, &[]);
        let conninfo = value(&text, "primary_conninfo").unwrap();
        assert!(conninfo.contains(r"passfile=''a\\''b\\\\c\nfsync=off''"), "{conninfo}");
        assert_eq!(value(&text, "primary_slot_name"), Some("'s'"));
    }

    #[test]
    fn a_standby_keeps_the_connections_of_its_primary() {
        let standby = || Mode::Standby { source: None };
        let primary = Mode::Primary { ack_policy: AckPolicy::Local, writable: true };
        for (mode, desired, expected) in
            [(standby(), "200", "'400'"), (standby(), "600", "'600'"), (primary, "200", "'200'")]
        {
            assert_eq!(value(&text(mode, &[("max_connections", desired)]), "max_connections"), Some(expected));
        }
    }

    #[test]
    fn tunables_change_only_what_they_may() {
        let primary = || Mode::Primary { ack_policy: AckPolicy::Local, writable: true };
        let text = text(primary(), &[("max_connections", "50"), ("work_mem", "lots"), ("fsync", "off")]);
        assert_eq!(value(&text, "max_connections"), Some("'50'"));
        assert_eq!(value(&text, "work_mem"), Some("'4MB'"), "no value for it: the default stays");
        assert_eq!(value(&text, "fsync"), None);
    }
}
