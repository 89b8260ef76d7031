//! Reads the environment variables that configure a peer.

use flynn_types::resource::{ResourceType, parse_value};
use flynn_types::secret::Secret;

/// The limit of this job as it sees it with version 2 and version 1 of control groups.
const MEMORY_LIMIT_FILES: [&str; 2] = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];

pub struct Variables<'a>(pub &'a dyn Fn(&str) -> Option<String>);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the variable {name} must be {expected}")]
pub struct InvalidVariable {
    name: &'static str,
    expected: &'static str,
}

impl Variables<'_> {
    /// Returns a password that needs no quoting in configuration files and statements.
    pub fn password(&self, name: &'static str) -> Result<Secret, InvalidVariable> {
        let password = self.0(name).filter(|password| crate::tenants::is_plain(password));
        password.map(Secret::new).ok_or(InvalidVariable { name, expected: "a password of up to 63 letters and digits" })
    }

    pub fn count(&self, name: &'static str) -> Result<Option<u64>, InvalidVariable> {
        let Some(value) = self.0(name) else { return Ok(None) };
        value.trim().parse().map(Some).map_err(|_| InvalidVariable { name, expected: "a whole number" })
    }

    pub fn size(&self, name: &'static str) -> Result<Option<u64>, InvalidVariable> {
        let Some(value) = self.0(name) else { return Ok(None) };
        match parse_value(ResourceType::Memory, &value).map(i64::unsigned_abs) {
            // A smaller number has lost its unit.
            Ok(bytes) if bytes == 0 || bytes >= 1 << 20 => Ok(Some(bytes)),
            _ => Err(InvalidVariable { name, expected: "0, or a size such as 500MB or 20GB" }),
        }
    }

    /// Returns the memory to size the server for: the job's limit, unless `SERVER_MEMORY` is lower.
    pub fn server_memory(&self) -> Result<u64, InvalidVariable> {
        let own = self.size("SERVER_MEMORY")?.filter(|bytes| *bytes > 0);
        Ok(memory_limit().min(own.unwrap_or(u64::MAX)))
    }
}

/// Returns the machine's memory in bytes.
pub fn host_memory() -> u64 {
    let machine = rustix::system::sysinfo();
    machine.totalram * u64::from(machine.mem_unit)
}

/// Returns the memory limit of this job, or the machine's memory if that is less.
pub fn memory_limit() -> u64 {
    let mut bytes = host_memory();
    for path in MEMORY_LIMIT_FILES {
        // Only one of the files exists, and it holds `max` if the job has no limit.
        if let Ok(text) = std::fs::read_to_string(path)
            && let Ok(limit) = text.trim().parse()
        {
            bytes = bytes.min(limit);
        }
    }
    bytes
}
