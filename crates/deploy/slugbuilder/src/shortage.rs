//! What a build had too little of. Tools say it in many ways, or are killed without a word.

use std::path::Path;

/// Where a job sees its own control groups, both versions of them.
const CGROUPS: &str = "/sys/fs/cgroup";
/// Files that count what was refused, the word before the number, and what it means.
const COUNTS: [(&str, &str, &str); 4] = [
    ("memory/memory.oom_control", "oom_kill", MEMORY),
    ("memory.events", "oom_kill", MEMORY),
    ("pids/pids.events", "max", PROCESSES),
    ("pids.events", "max", PROCESSES),
];
const MEMORY: &str =
    "The build needed more memory than it may have: `flynn limit set slugbuilder memory=4GB` gives it more.";
const PROCESSES: &str = "The build started more processes at once than it may have.";
const DISK: &str = "The build has filled its disk: `flynn limit set slugbuilder temp_disk=40GB` gives it more.";
/// Bytes below which a disk is full: files were removed when their writer failed.
const NOTHING: u64 = 1 << 20;

/// What this job had too little of, in sentences for whoever pushed the code.
pub fn shortages() -> Vec<&'static str> {
    let disk = rustix::fs::statvfs("/").is_ok_and(|disk| disk.f_bavail * disk.f_frsize < NOTHING || disk.f_favail == 0);
    counted(Path::new(CGROUPS)).chain(disk.then_some(DISK)).collect()
}

fn counted(cgroups: &Path) -> impl Iterator<Item = &'static str> {
    COUNTS.into_iter().filter_map(move |(file, word, meaning)| {
        let text = std::fs::read_to_string(cgroups.join(file)).ok()?;
        let count = text.lines().find_map(|line| line.strip_prefix(word)?.strip_prefix(' '))?;
        (count != "0").then_some(meaning)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_refused_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        write("memory.events", "low 0\noom 3\noom_kill 0\noom_group_kill 0\n");
        write("pids.events", "max 0\n");
        assert_eq!(counted(folder.path()).count(), 0);
        write("memory.events", "low 0\noom 3\noom_kill 2\noom_group_kill 0\n");
        write("pids.events", "max 7\n");
        assert_eq!(counted(folder.path()).collect::<Vec<_>>(), [MEMORY, PROCESSES]);
    }
}
