//! Reads a build's resource limits, and detects which it hit. Tools report that inconsistently, or are killed silently.

use std::path::Path;

/// The mount point of the job's cgroups, v1 or v2.
const CGROUPS: &str = "/sys/fs/cgroup";
/// Each counter's file and key, and the message for a nonzero value.
const COUNTERS: [(&str, &str, &str); 4] = [
    ("memory/memory.oom_control", "oom_kill", MEMORY),
    ("memory.events", "oom_kill", MEMORY),
    ("pids/pids.events", "max", PROCESSES),
    ("pids.events", "max", PROCESSES),
];
const MEMORY: &str =
    "The build needed more memory than it may have: `flynn limit set slugbuilder memory=4GB` gives it more.";
const PROCESSES: &str = "The build started more processes at once than it may have.";
const DISK: &str = "The build has filled its disk: `flynn limit set slugbuilder temp_disk=40GB` gives it more.";
/// Less free space counts as full. It is rarely zero, because failed writers delete their files.
const MIN_FREE_SPACE: u64 = 1 << 20;

/// Returns the job's memory limit in MiB, if it has one.
pub(crate) fn memory_limit() -> Option<u64> {
    let read = |file| std::fs::read_to_string(Path::new(CGROUPS).join(file)).ok()?.trim().parse::<u64>().ok();
    // Without a limit, cgroup v1 reports almost 2^63.
    let bytes = read("memory.max").or_else(|| read("memory/memory.limit_in_bytes")).filter(|bytes| *bytes < 1 << 62)?;
    Some(bytes >> 20)
}

/// Returns a message for each resource limit that this job hit.
pub fn exceeded_limits() -> Vec<&'static str> {
    let disk =
        rustix::fs::statvfs("/").is_ok_and(|disk| disk.f_bavail * disk.f_frsize < MIN_FREE_SPACE || disk.f_favail == 0);
    exceeded_cgroup_limits(Path::new(CGROUPS)).chain(disk.then_some(DISK)).collect()
}

fn exceeded_cgroup_limits(cgroups: &Path) -> impl Iterator<Item = &'static str> {
    COUNTERS.into_iter().filter_map(move |(file, key, message)| {
        let text = std::fs::read_to_string(cgroups.join(file)).ok()?;
        let count = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))?;
        (count != "0").then_some(message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeded_limits_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("memory.events", "low 0\noom 3\noom_kill 0\noom_group_kill 0\n");
        write("pids.events", "max 0\n");
        assert_eq!(exceeded_cgroup_limits(dir.path()).count(), 0);
        write("memory.events", "low 0\noom 3\noom_kill 2\noom_group_kill 0\n");
        write("pids.events", "max 7\n");
        assert_eq!(exceeded_cgroup_limits(dir.path()).collect::<Vec<_>>(), [MEMORY, PROCESSES]);
    }
}
