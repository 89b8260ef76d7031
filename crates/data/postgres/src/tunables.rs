//! Settings that operators change while a cluster runs. Pure.

use std::collections::BTreeMap;

use flynn_types::sirenia::Tunables;

#[derive(Clone, Copy, Debug)]
enum Kind {
    /// An integer in this inclusive range.
    Number(u64, u64),
    /// A number with one of these units.
    Quantity(&'static [&'static str]),
    Switch,
}

const MIN_AUTOMATIC_LIMIT: u64 = 1 << 30;

const MEMORY: Kind = Kind::Quantity(&["kB", "MB", "GB"]);
const TIME: Kind = Kind::Quantity(&["ms", "s", "min", "h"]);

/// The settings that operators may change: name, default and type.
///
/// The defaults are for a server that shares a small machine with everything else.
const TUNABLES: &[(&str, &str, Kind)] = &[
    ("max_connections", "500", Kind::Number(20, 10_000)),
    ("shared_buffers", "32MB", MEMORY),
    ("work_mem", "4MB", MEMORY),
    ("maintenance_work_mem", "64MB", MEMORY),
    ("effective_cache_size", "512MB", MEMORY),
    ("temp_buffers", "8MB", MEMORY),
    ("max_wal_size", "1GB", MEMORY),
    ("min_wal_size", "80MB", MEMORY),
    // How much WAL a lagging or disconnected standby may miss before it needs a full copy.
    ("wal_keep_size", "1024MB", MEMORY),
    ("max_slot_wal_keep_size", "4096MB", MEMORY),
    ("checkpoint_timeout", "5min", TIME),
    ("statement_timeout", "0s", TIME),
    ("idle_in_transaction_session_timeout", "0s", TIME),
    // Logging every connection is too noisy when apps connect frequently.
    ("log_connections", "off", Kind::Switch),
    ("log_disconnections", "off", Kind::Switch),
    ("log_min_duration_statement", "1h", TIME),
];

/// The entries of each table of locks in a small server. A PostgreSQL with its own defaults has 6,400.
const SMALL_SERVER_LOCKS: u64 = 8000;
/// PostgreSQL's minimum and its default.
const MIN_LOCKS_PER_CONNECTION: u64 = 10;
const MAX_LOCKS_PER_CONNECTION: u64 = 64;

pub(crate) fn defaults() -> Tunables {
    let data = TUNABLES.iter().map(|(name, default, _)| ((*name).to_owned(), (*default).to_owned())).collect();
    Tunables { data, version: 0 }
}

/// Decides how much memory a server takes, unless an operator has stored tunables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerSize {
    /// The platform's server on a single host, where new apps get their databases from an instance.
    Small,
    /// The platform's server in any other cluster.
    Standard,
    /// An instance for apps, whose caches follow this memory.
    Instance { memory_bytes: u64 },
}

impl ServerSize {
    /// The automatic limit of a shared instance is at least 1 GB, which a small host cannot spare. A higher limit is either a
    /// quarter of the host, or the operator's choice.
    pub fn of_shared_instance(limit_bytes: u64, host_bytes: u64) -> Self {
        let memory_bytes =
            if limit_bytes > MIN_AUTOMATIC_LIMIT { limit_bytes } else { limit_bytes.min(host_bytes / 4) };
        Self::Instance { memory_bytes }
    }

    /// Returns the settings that size the tables of locks, which PostgreSQL multiplies by `max_connections`. They are not
    /// tunables, so they are never stored, and end when a small server scales out.
    pub(crate) fn lock_settings(self, desired: &BTreeMap<String, String>) -> Vec<(&'static str, String)> {
        if self != Self::Small {
            return Vec::new();
        }
        let setting = effective(desired).find(|(name, _)| *name == "max_connections");
        let connections = setting.and_then(|(_, value)| value.parse().ok()).unwrap_or(1);

        let locks = SMALL_SERVER_LOCKS.div_ceil(connections).clamp(MIN_LOCKS_PER_CONNECTION, MAX_LOCKS_PER_CONNECTION);
        vec![
            ("max_locks_per_transaction", locks.to_string()),
            ("max_pred_locks_per_transaction", locks.to_string()),
            // This default would shrink too, and serializable transactions would lock whole tables sooner.
            ("max_pred_locks_per_relation", "31".to_owned()),
        ]
    }

    /// Returns the defaults that differ from [`defaults`].
    pub(crate) fn tunables(self) -> Vec<(String, String)> {
        match self {
            Self::Small => vec![("shared_buffers".to_owned(), "16MB".to_owned())],
            Self::Standard => Vec::new(),
            Self::Instance { memory_bytes } => {
                let megabytes = memory_bytes >> 20;
                let sizes = [("shared_buffers", megabytes / 4), ("effective_cache_size", megabytes / 2)];
                sizes.map(|(name, size)| (name.to_owned(), format!("{size}MB"))).into()
            }
        }
    }
}

/// Tunables are stored for all peers, and may have the buffers of a larger host or of an earlier limit. Returns the removed value.
pub(crate) fn remove_oversized_buffers(desired: &mut BTreeMap<String, String>, limit_bytes: u64) -> Option<String> {
    let is_oversized = bytes(desired.get("shared_buffers")?) > limit_bytes / 4 * 3;
    if is_oversized { desired.remove("shared_buffers") } else { None }
}

/// Returns the values to configure. An invalid value falls back to the default, because the server would reject the
/// whole file.
pub(crate) fn effective(desired: &BTreeMap<String, String>) -> impl Iterator<Item = (&'static str, &str)> {
    TUNABLES.iter().map(|(name, default, kind)| {
        let desired = desired.get(*name).map(String::as_str).filter(|value| kind.accepts(value));
        (*name, desired.unwrap_or(default))
    })
}

/// Returns the desired settings that [`effective`] ignores.
pub(crate) fn invalid(desired: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    desired.iter().filter_map(|(name, value)| {
        let tunable = TUNABLES.iter().find(|(tunable, ..)| tunable == name);
        let accepted = tunable.is_some_and(|(_, _, kind)| kind.accepts(value));
        (!accepted).then_some((name.as_str(), value.as_str()))
    })
}

/// Returns the size that an effective value with a unit of memory stands for.
pub(crate) fn bytes(value: &str) -> u64 {
    let mut units = [("kB", 10), ("MB", 20), ("GB", 30)].into_iter();
    units.find_map(|(unit, bits)| Some(value.strip_suffix(unit)?.parse::<u64>().ok()? << bits)).unwrap_or(0)
}

impl Kind {
    fn accepts(self, value: &str) -> bool {
        match self {
            Self::Number(min, max) => value.parse().is_ok_and(|number: u64| (min..=max).contains(&number)),
            Self::Quantity(units) => {
                let digits = value.find(|c: char| !c.is_ascii_digit()).unwrap_or(value.len());
                // Ten digits of the largest unit overflow the server's numbers.
                (1..=6).contains(&digits) && units.contains(&&value[digits..])
            }
            Self::Switch => ["on", "off"].contains(&value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffers_of_a_shared_instance_follow_its_host_or_the_operators_limit() {
        for (host_mb, limit_mb, buffers) in
            [(1024, 1024, "64MB"), (16_384, 4096, "1024MB"), (16_384, 512, "128MB"), (8192, 6144, "1536MB")]
        {
            let sizes = ServerSize::of_shared_instance(limit_mb << 20, host_mb << 20).tunables();
            assert_eq!(BTreeMap::from_iter(sizes)["shared_buffers"], buffers, "{limit_mb} of {host_mb} MB");
        }
    }

    #[test]
    fn a_small_server_keeps_its_locks_when_an_operator_changes_its_connections() {
        for (connections, locks) in [("500", "16"), ("200", "40"), ("20", "64"), ("10000", "10"), ("0", "16")] {
            let stored = BTreeMap::from([("max_connections".to_owned(), connections.to_owned())]);
            assert_eq!(ServerSize::Small.lock_settings(&stored)[0].1, locks, "{connections}");
            assert_eq!(ServerSize::Standard.lock_settings(&stored), []);
        }
    }

    #[test]
    fn an_operators_buffers_are_kept_unless_they_would_fill_the_servers_memory() {
        for (buffers, is_kept) in [("32MB", true), ("1536MB", true), ("2GB", false)] {
            let mut stored = BTreeMap::from([("shared_buffers".to_owned(), buffers.to_owned())]);
            remove_oversized_buffers(&mut stored, 2 << 30);
            assert_eq!(!stored.is_empty(), is_kept, "{buffers}");
        }
    }

    #[test]
    fn defaults_are_values_and_others_are_checked() {
        let defaults = defaults().data;
        assert_eq!(invalid(&defaults).count(), 0);
        assert_eq!(effective(&BTreeMap::new()).count(), defaults.len());
        let wrong = [
            ("max_connections", "5"),
            ("max_connections", "-5"),
            ("shared_buffers", "MB"),
            ("shared_buffers", "1000000000GB"),
            ("shared_buffers", "32"),
            ("checkpoint_timeout", "5 min"),
            ("log_connections", "yes"),
            ("fsync", "off"),
        ];
        for (name, value) in wrong {
            let desired = [(name.to_owned(), value.to_owned())].into();
            assert_eq!(invalid(&desired).collect::<Vec<_>>(), [(name, value)]);
            assert!(
                effective(&desired).all(|(tunable, text)| tunable != name || text == defaults[name]),
                "{name}={value}"
            );
        }
    }
}
