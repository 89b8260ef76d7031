//! Detects leaked resources: on the machine after a cluster is removed, and on a host after a fault.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use crate::host_init::INHERITED_MOUNTS_FILE;
use crate::pool;
use crate::process::{ProcessId, in_namespaces};
use crate::record::Record;
use crate::wait::wait_until;

/// The kernel releases some resources only a while after their processes have exited.
const KERNEL_CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
const TUNNEL: &str = " flynn-host tunnel";

/// Everything the kernel holds for a host, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Other than the machine's, which unrelated processes may change between two boots of the host.
    pub mounts: BTreeSet<String>,
    pub interfaces: BTreeSet<String>,
    pub cgroups: BTreeSet<String>,
    /// Files behind loop devices.
    pub loops: BTreeSet<String>,
    /// Network namespaces that processes are in.
    pub network_namespaces: BTreeSet<String>,
    /// Other than process 1 and the daemon.
    pub processes: BTreeSet<String>,
}

impl Inventory {
    pub(crate) fn take(init: ProcessId, cgroup: &str, dir: &Path, daemons: &[ProcessId]) -> anyhow::Result<Self> {
        let mounts = std::fs::read_to_string(init.proc("mountinfo")).context("read the host's mounts")?;
        let inherited = std::fs::read_to_string(dir.join(INHERITED_MOUNTS_FILE)).context("read inherited mounts")?;
        let links = std::fs::read_to_string(init.proc("net/dev")).context("read the host's interfaces")?;
        let links = links.lines().skip(2).filter_map(|line| Some(line.split_once(':')?.0.trim().to_owned()));
        let namespace = crate::process::namespace(init.pid, "pid").context("the host is down")?;
        let processes = in_namespaces("pid", &[namespace]);
        // A container has a process namespace of its own: found by its cgroup.
        let mut inside: Vec<ProcessId> = processes.iter().map(|process| process.id).collect();
        for directory in cgroup_dirs(cgroup) {
            let members = std::fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
            inside.extend(members.lines().filter_map(|pid| ProcessId::of(pid.parse().ok()?).ok()));
        }
        let others = inside.iter().filter(|id| **id != init && !daemons.contains(id) && id.is_alive());
        // The daemon may restart its tunnel, but must not have two.
        let (tunnels, others): (Vec<_>, Vec<_>) = others.map(|id| describe(*id)).partition(|it| it.ends_with(TUNNEL));
        let tunnels = (1..=tunnels.len()).map(|number| format!("number {number} of{TUNNEL}"));
        Ok(Self {
            mounts: own_mount_points(&mounts, &inherited),
            interfaces: links.collect(),
            cgroups: cgroup_dirs(cgroup).iter().map(|path| path.display().to_string()).collect(),
            loops: loop_files(dir),
            network_namespaces: inside
                .iter()
                .filter_map(|id| crate::process::namespace(id.pid, "net"))
                .map(|inode| inode.to_string())
                .collect(),
            processes: others.into_iter().chain(tunnels).collect(),
        })
    }

    /// Lists the resources that are not in `before`, one per line.
    pub fn added_since(&self, before: &Self) -> Vec<String> {
        let kinds = [
            ("mount", &self.mounts, &before.mounts),
            ("interface", &self.interfaces, &before.interfaces),
            ("control group", &self.cgroups, &before.cgroups),
            ("loop device of", &self.loops, &before.loops),
            ("network namespace", &self.network_namespaces, &before.network_namespaces),
            ("process", &self.processes, &before.processes),
        ];
        kinds
            .into_iter()
            .flat_map(|(kind, now, then)| now.difference(then).map(move |name| format!("{kind} {name}")))
            .collect()
    }
}

/// Returns the mount points of `mounts` that are not in `inherited`. Both have the format of `mountinfo`.
fn own_mount_points(mounts: &str, inherited: &str) -> BTreeSet<String> {
    // Neither is enough alone: the kernel reuses ids, and a host may mount over an inherited mount.
    fn id_and_point(line: &str) -> Option<(&str, &str)> {
        let mut fields = line.split(' ');
        Some((fields.next()?, fields.nth(3)?))
    }

    let inherited: BTreeSet<_> = inherited.lines().filter_map(id_and_point).collect();
    let own = mounts.lines().filter_map(id_and_point).filter(|mount| !inherited.contains(mount));
    own.map(|(_, point)| point.to_owned()).collect()
}

fn describe(id: ProcessId) -> String {
    let command = std::fs::read(id.proc("cmdline")).unwrap_or_default();
    let command = String::from_utf8_lossy(&command).replace('\0', " ");
    format!("{} {}", id.pid, command.trim())
}

/// Roots of all cgroup hierarchies: one on a machine with version 2 alone, else one per controller.
pub(crate) fn hierarchies() -> Vec<PathBuf> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let is_cgroup = |line: &&str| line.split(" - ").nth(1).is_some_and(|rest| rest.starts_with("cgroup"));
    mounts.lines().filter(is_cgroup).filter_map(|line| line.split(' ').nth(4).map(PathBuf::from)).collect()
}

fn cgroup_dirs(cgroup: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut todo: Vec<_> = hierarchies().iter().map(|root| root.join(cgroup)).filter(|path| path.is_dir()).collect();
    while let Some(directory) = todo.pop() {
        let entries = std::fs::read_dir(&directory).into_iter().flatten().flatten();
        todo.extend(
            entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()),
        );
        found.push(directory);
    }
    found
}

/// Removes the cgroups below that one, and itself, deepest first. Those with processes stay, for
/// [`find_leaks`] to find.
pub(crate) fn remove_cgroups(cgroup: &str) {
    let _ = wait_until(KERNEL_CLEANUP_TIMEOUT, "control groups are removed", || {
        let mut dirs = cgroup_dirs(cgroup);
        dirs.sort_by_key(|path| std::cmp::Reverse(path.components().count()));
        let failed: Vec<_> = dirs.into_iter().filter(|directory| std::fs::remove_dir(directory).is_err()).collect();
        if failed.is_empty() { Ok(()) } else { Err(failed) }
    });
}

/// Files below `dir` that are behind loop devices.
fn loop_files(dir: &Path) -> BTreeSet<String> {
    let devices = std::fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let files = devices.filter_map(|device| std::fs::read_to_string(device.path().join("loop/backing_file")).ok());
    files.map(|file| file.trim().to_owned()).filter(|file| Path::new(file).starts_with(dir)).collect()
}

/// Lists the resources that a removed cluster has leaked on the machine.
pub(crate) fn find_leaks(record: &Record) -> Vec<String> {
    let check = || {
        let mut left = Vec::new();
        let alive = record.inits.iter().filter(|init| init.is_alive());
        left.extend(alive.map(|init| format!("process {}", describe(*init))));
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
        left.extend(
            points.filter(|point| Path::new(point).starts_with(&record.dir)).map(|point| format!("mount {point}")),
        );
        left.extend(cgroup_dirs(&record.cgroup()).iter().map(|path| format!("control group {}", path.display())));
        left.extend(loop_files(&record.dir).into_iter().map(|file| format!("loop device of {file}")));
        let pools = record.hosts.iter().map(|host| record.pool(&host.id)).filter(|name| pool::is_imported(name));
        left.extend(pools.map(|name| format!("ZFS pool {name}")));
        if left.is_empty() { Ok(()) } else { Err(left) }
    };
    match wait_until(KERNEL_CLEANUP_TIMEOUT, "nothing is left", check) {
        Ok(()) => Vec::new(),
        Err(_) => check().err().unwrap_or_default(),
    }
}
