//! This crate's files in a job's run directory. `flynn_types::init::files` names the others.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use flynn_types::init::{ExitRecord, files};
use rustix::process::{Pid, PidfdFlags, Signal};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::filter::Instruction;
use crate::mount_namespace::BuildNamespace;

/// OCI runtime configuration; libcontainer requires this name.
pub(crate) const OCI_CONFIG: &str = "config.json";
/// The init's configuration, bound into the container. Holds the job's secrets: mode 0600.
pub(crate) const INIT_CONFIG: &str = "init.json";
/// [`SupervisorConfig`].
pub(crate) const SUPERVISOR_CONFIG: &str = "supervisor.json";
const SUPERVISOR_CONFIG_NEW: &str = "supervisor.json.tmp";
/// Standard error of the supervisor, and later of the monitor.
pub(crate) const SUPERVISOR_LOG: &str = "supervisor.log";
/// Directory that earlier releases bound to `/.container-shared`.
pub(crate) const SHARED: &str = "shared";
/// Directory of libcontainer's state.
pub(crate) const RUNTIME: &str = "runtime";
/// Process id of the container's process 1.
pub(crate) const CONTAINER_PID: &str = "container.pid";

/// All files that [`crate::Runtime::start`] and its processes create in a run directory, except the spool.
pub(crate) const CREATED_FILES: [&str; 12] = [
    files::EXEC_SOCKET,
    OCI_CONFIG,
    INIT_CONFIG,
    SUPERVISOR_CONFIG,
    SUPERVISOR_CONFIG_NEW,
    SUPERVISOR_LOG,
    CONTAINER_PID,
    files::MONITOR_CONFIG,
    files::CONTROL_SOCKET,
    files::EXIT,
    files::MONITOR_PID,
    "exit.json.tmp",
];

/// The supervisor's settings that the OCI configuration does not cover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SupervisorConfig {
    pub(crate) container_id: String,
    /// Becomes the monitor.
    pub(crate) init_binary: PathBuf,
    /// Path of the container's cgroup in every hierarchy, beginning with `/`.
    pub(crate) cgroup: String,
    /// Cgroup directories that the monitor moves to, away from the daemon's own.
    pub(crate) monitor_cgroups: Vec<PathBuf>,
    /// Written after the container is created and before its init runs.
    pub(crate) cgroup_writes: Vec<CgroupWrite>,
    /// The cgroup and the rules of the BPF device filter (cgroup v2).
    pub(crate) device_program: Option<DeviceProgram>,
    /// `memory.oom_control` of the container (version 1), for a notification descriptor.
    pub(crate) oom_control: Option<PathBuf>,
    /// System calls that the container may make; `None` for all.
    pub(crate) filter: Option<Vec<Instruction>>,
    /// Hard resource limits that the job requests: (resource name, value).
    pub(crate) hard_limits: Vec<(String, u64)>,
    /// The container shares the host's network, whose traffic is not its own.
    pub(crate) host_network: bool,
    /// Number of the loop device that was made for the job.
    pub(crate) loop_device: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user_namespace: Option<UserNamespaceConfig>,
    /// Without it, the container is built in the host's mount namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) build_namespace: Option<BuildNamespace>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UserNamespaceConfig {
    pub(crate) path: PathBuf,
    pub(crate) rootfs: PathBuf,
    /// The upper directory of `rootfs`.
    pub(crate) upper_dir: Option<PathBuf>,
}

/// One line for one file of a cgroup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CgroupWrite {
    pub(crate) file: PathBuf,
    pub(crate) value: String,
    /// Describes the write in the error that the user sees; `None` if a failure is ignored.
    pub(crate) purpose: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeviceProgram {
    pub(crate) cgroup: PathBuf,
    pub(crate) rules: Vec<crate::oci::DeviceRule>,
}

/// The supervisor's only message to the daemon: one line of JSON on its standard output.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// The container runs. Holds the PID of its init.
    Started(i32),
    /// The message is shown to the user.
    Failed(String),
}

/// Writes a file that only root may read. Not synced: after a power cut there is no container to describe.
pub(crate) fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(content)
}

/// Replaces the supervisor's configuration atomically, because the supervisor may read it at any moment. Not
/// `flynn_durable::AtomicFile`, whose syncs would slow down every job's start.
pub(crate) fn save(run_dir: &Path, config: &SupervisorConfig) -> io::Result<()> {
    let temporary = run_dir.join(SUPERVISOR_CONFIG_NEW);
    write_private(&temporary, &serde_json::to_vec(config)?)?;
    std::fs::rename(temporary, run_dir.join(SUPERVISOR_CONFIG))
}

pub(crate) fn load(run_dir: &Path) -> io::Result<SupervisorConfig> {
    Ok(serde_json::from_slice(&std::fs::read(run_dir.join(SUPERVISOR_CONFIG))?)?)
}

pub(crate) fn recorded_cgroup(run_dir: &Path) -> Option<String> {
    Some(load(run_dir).ok()?.cgroup)
}

/// Reads the exit record of a run directory. An unreadable record is logged and treated as missing.
pub(crate) async fn exit_record(run_dir: &Path) -> Option<ExitRecord> {
    let path = run_dir.join(files::EXIT);
    let content = match tokio::fs::read(&path).await {
        Ok(content) => content,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return None,
        Err(err) => {
            warn!(path = %path.display(), %err, "exit record cannot be read");
            return None;
        }
    };
    serde_json::from_slice(&content).map_err(|err| warn!(path = %path.display(), %err, "exit record is damaged")).ok()
}

/// The process that is a run directory's monitor, or will become it.
#[derive(Debug)]
pub(crate) struct MonitorProcess {
    pidfd: OwnedFd,
}

impl MonitorProcess {
    /// Finds the process by the run directory's PID file. Returns `None` if it has exited.
    pub(crate) fn find(run_dir: &Path) -> Option<Self> {
        let record = std::fs::read_to_string(run_dir.join(files::MONITOR_PID)).ok()?;
        let mut lines = record.lines();
        let pid: i32 = lines.next()?.trim().parse().ok()?;
        let started: u64 = lines.next()?.trim().parse().ok()?;
        let pidfd = rustix::process::pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
        // Compare the start time after opening the pidfd, so that a reused PID cannot slip in between.
        (start_time(pid) == Some(started)).then_some(Self { pidfd })
    }

    pub(crate) async fn wait_for_exit(&self) {
        if let Ok(pidfd) = self.pidfd.try_clone() {
            let _ = crate::sys::wait_until_readable(pidfd).await; // an error counts as an exit
        }
    }

    pub(crate) fn kill(&self) {
        let _ = rustix::process::pidfd_send_signal(&self.pidfd, Signal::KILL);
    }
}

/// Records the calling process as the run directory's monitor.
pub(crate) fn record_monitor(run_dir: &Path) -> io::Result<()> {
    let pid = rustix::process::getpid().as_raw_nonzero().get();
    let started = start_time(pid).ok_or_else(|| io::Error::other("own process is not in /proc"))?;
    write_private(&run_dir.join(files::MONITOR_PID), format!("{pid}\n{started}\n").as_bytes())
}

/// Returns a process's start time in clock ticks since boot (field 22 of `/proc/<pid>/stat`); `None` for a missing or
/// zombie process.
fn start_time(pid: i32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The second field, the program's name in parentheses, may itself hold blanks and parentheses.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    if matches!(fields.next()?, "Z" | "X") {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

/// Opens the file that takes the supervisor's and the monitor's standard error.
pub(crate) fn open_log(run_dir: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(run_dir.join(SUPERVISOR_LOG))
}
