//! The cluster's settings for the limits, which are environment variables of the database's app.

use flynn_sirenia::variables::memory_limit;
use flynn_types::resource::{ResourceType, parse_value};

pub(crate) const DEFAULT_APP_CONNECTIONS: u64 = 100;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// With less, the server's own processes would fail.
const MIN_QUERY_MEMORY: u64 = 128 * MIB;

#[derive(Clone, Copy, Debug)]
pub struct Quotas {
    /// The defaults for each app. 0 stands for no limit.
    pub app_connections: u64,
    pub app_size_bytes: u64,
    pub app_temp_bytes: u64,
    /// Connections that apps cannot take; by default a fifth of `max_connections`.
    pub reserved_connections: Option<u64>,
    /// Below this much free space, apps may grow only a little. The default depends on the disk.
    pub disk_reserve_bytes: Option<u64>,
    pub server_memory_bytes: u64,
    pub query_memory_bytes: u64,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} is {value:?}, but must be {expected}")]
pub struct InvalidQuota {
    name: &'static str,
    value: String,
    expected: &'static str,
}

impl Quotas {
    /// Returns the defaults for a server with this much memory.
    pub fn for_memory(server_memory_bytes: u64) -> Self {
        Self {
            app_connections: DEFAULT_APP_CONNECTIONS,
            app_size_bytes: 0,
            app_temp_bytes: 10 * GIB,
            reserved_connections: None,
            disk_reserve_bytes: None,
            server_memory_bytes,
            query_memory_bytes: (server_memory_bytes / 2).max(MIN_QUERY_MEMORY),
        }
    }

    pub fn from_vars(vars: &impl Fn(&str) -> Option<String>) -> Result<Self, InvalidQuota> {
        let defaults = Self::for_memory(memory_limit());
        Ok(Self {
            app_connections: count(vars, "APP_CONNECTIONS")?.unwrap_or(defaults.app_connections),
            app_size_bytes: size(vars, "APP_SIZE")?.unwrap_or(defaults.app_size_bytes),
            app_temp_bytes: size(vars, "APP_TEMP_FILES")?.unwrap_or(defaults.app_temp_bytes),
            reserved_connections: count(vars, "RESERVED_CONNECTIONS")?,
            disk_reserve_bytes: size(vars, "DISK_RESERVE")?,
            query_memory_bytes: match size(vars, "QUERY_MEMORY")? {
                None => defaults.query_memory_bytes,
                Some(0) => defaults.server_memory_bytes,
                Some(bytes) => bytes.max(MIN_QUERY_MEMORY),
            },
            ..defaults
        })
    }

    /// Returns the number of connections that all apps together may have.
    pub(super) fn connection_budget(&self, max_connections: u64) -> u64 {
        max_connections.saturating_sub(self.reserved_connections.unwrap_or(max_connections / 5))
    }
}

fn count(vars: &impl Fn(&str) -> Option<String>, name: &'static str) -> Result<Option<u64>, InvalidQuota> {
    let Some(value) = vars(name) else { return Ok(None) };
    value.trim().parse().map(Some).map_err(|_| InvalidQuota { name, value, expected: "a whole number" })
}

fn size(vars: &impl Fn(&str) -> Option<String>, name: &'static str) -> Result<Option<u64>, InvalidQuota> {
    let Some(value) = vars(name) else { return Ok(None) };
    match parse_value(ResourceType::Memory, &value).map(i64::unsigned_abs) {
        // A smaller number has lost its unit, and would stop the writes of every app.
        Ok(bytes) if bytes == 0 || bytes >= MIB => Ok(Some(bytes)),
        _ => Err(InvalidQuota { name, value, expected: "0, or a size such as 500MB or 20GB" }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_without_its_unit_is_refused() {
        let err = Quotas::from_vars(&|name| (name == "APP_SIZE").then(|| "20".to_owned())).unwrap_err();
        assert_eq!(err.to_string(), r#"APP_SIZE is "20", but must be 0, or a size such as 500MB or 20GB"#);
    }
}
