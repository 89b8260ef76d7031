//! Settings that must not be lower on a standby than on its primary (PostgreSQL manual, "Hot Standby", administrator's
//! overview). With values below those in its control file, a standby refuses to start, or pauses replay if it is
//! running. So a standby lowers a value only after it has replayed the primary's change.

use std::collections::BTreeMap;

/// Names of the settings, and what the control file calls them.
const SETTINGS: [(&str, &str); 5] = [
    ("max_connections", "max_connections setting:"),
    ("max_worker_processes", "max_worker_processes setting:"),
    ("max_wal_senders", "max_wal_senders setting:"),
    ("max_prepared_transactions", "max_prepared_xacts setting:"),
    ("max_locks_per_transaction", "max_locks_per_xact setting:"),
];
/// The server's defaults for the settings that our configuration omits.
const DEFAULTS: [(&str, u64); 3] =
    [("max_worker_processes", 8), ("max_prepared_transactions", 0), ("max_locks_per_transaction", 64)];

/// The primary's values, as far as a standby has replayed its log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits(BTreeMap<&'static str, u64>);

impl Limits {
    /// Parses the output of `pg_controldata`. Returns `None` if it read the file while the server was writing it.
    pub(crate) fn read(text: &str) -> Option<Self> {
        if text.contains("WARNING") {
            return None;
        }
        let value = |label: &str| text.lines().find_map(|line| line.strip_prefix(label)?.trim().parse().ok());
        let limits = SETTINGS.iter().filter_map(|(name, label)| Some((*name, value(label)?)));
        Some(Self(limits.collect()))
    }

    /// Returns the limits that exceed the configured values. If a setting appears twice, the last value wins.
    pub(crate) fn above<'a, 'b>(
        &self,
        configured: impl Iterator<Item = (&'a str, &'b str)>,
    ) -> BTreeMap<&'static str, u64> {
        let mut desired: BTreeMap<&str, u64> = DEFAULTS.into_iter().collect();
        desired.extend(configured.filter_map(|(name, value)| Some((name, value.parse().ok()?))));
        let higher = |(name, value): (&&'static str, &u64)| desired.get(name).is_none_or(|desired| value > desired);
        self.0.iter().filter(|(name, value)| higher((name, value))).map(|(name, value)| (*name, *value)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTROL: &str = "pg_control version number:            1300
wal_log_hints setting:                off
max_connections setting:              400
max_worker_processes setting:         8
max_wal_senders setting:              15
max_prepared_xacts setting:           0
max_locks_per_xact setting:           128
track_commit_timestamp setting:       off
";

    #[test]
    fn a_standby_has_at_least_what_its_primary_has() {
        let limits = Limits::read(CONTROL).unwrap();
        for (max_connections, expected) in [
            ("400", &[("max_locks_per_transaction", 128)][..]),
            ("600", &[("max_locks_per_transaction", 128)]),
            ("200", &[("max_connections", 400), ("max_locks_per_transaction", 128)]),
        ] {
            let configured = [("max_connections", max_connections), ("max_wal_senders", "15"), ("work_mem", "4MB")];
            let above = limits.above(configured.into_iter());
            assert_eq!(above, expected.iter().copied().collect(), "{max_connections}");
        }
        assert_eq!(Limits::default().above([("max_connections", "20")].into_iter()), BTreeMap::new());
        assert_eq!(Limits::read(&format!("WARNING: Calculated CRC checksum does not match\n{CONTROL}")), None);
    }
}
