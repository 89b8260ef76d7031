//! Removes a container's processes, cgroups and files.

use std::path::Path;
use std::time::Duration;

use tracing::{debug, warn};

use crate::bundle::{self, MonitorProcess};
use crate::profile;
use crate::runtime::Runtime;

/// How long processes may take to die and their cgroups to empty.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a monitor may take to exit on its own after its container has exited.
const MONITOR_EXIT_TIMEOUT: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_millis(2);

impl Runtime {
    /// Kills the remaining processes of the container of `run_dir`, its monitor included, and removes its cgroups and
    /// the files that this crate created there. The spool, the pinned network namespace and the root file system are
    /// not touched. Idempotent; works also when the run directory is gone or the container was only partly created.
    pub async fn destroy(&self, run_dir: &Path) {
        let monitor = MonitorProcess::find(run_dir);
        if let Some(monitor) = &monitor {
            let record = bundle::exit_record(run_dir).await;
            if record.is_none() {
                // It may still be a supervisor. Kill it first, so that it adds no processes to the cgroup.
                monitor.kill();
            }
        }
        if let Some(cgroup) = self.cgroup_of(run_dir) {
            self.empty_cgroup(&cgroup).await;
        }
        if let Some(monitor) = monitor
            && tokio::time::timeout(MONITOR_EXIT_TIMEOUT, monitor.wait_for_exit()).await.is_err()
        {
            monitor.kill();
            let _ = tokio::time::timeout(KILL_TIMEOUT, monitor.wait_for_exit()).await;
        }
        self.inner.cpu_samples.lock().remove(run_dir);
        let run_dir = run_dir.to_owned();
        let runtime = self.clone();
        let removed = flynn_tasks::blocking(move || runtime.clear_run_dir(&run_dir)).await;
        if let Err(err) = removed {
            warn!(%err, "removing the container's files failed");
        }
    }

    /// Removes a container's files, and forgets what was read from them. Blocks on the disk.
    pub(crate) fn clear_run_dir(&self, run_dir: &Path) {
        remove_files(run_dir);
        self.inner.sampled_cgroups.lock().remove(run_dir);
    }

    async fn empty_cgroup(&self, cgroup: &str) {
        let deadline = tokio::time::Instant::now() + KILL_TIMEOUT;
        loop {
            let cgroups = self.inner.cgroups.clone();
            let path = cgroup.to_owned();
            // Reading and removing cgroups blocks on kernel locks.
            let removed = flynn_tasks::blocking(move || {
                cgroups.kill(&path);
                cgroups.remove(&path)
            });
            match removed.await {
                Ok(Ok(())) => return,
                Ok(Err(err)) if tokio::time::Instant::now() > deadline => {
                    warn!(cgroup, %err, "the container's cgroup cannot be removed");
                    return;
                }
                Ok(Err(err)) => debug!(cgroup, %err, "the container's cgroup is still in use"),
                Err(err) => {
                    warn!(cgroup, %err, "removing the container's cgroup failed");
                    return;
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Removes the loop device and the files of an earlier or exited container.
fn remove_files(run_dir: &Path) {
    if let Some(number) = bundle::load(run_dir).ok().and_then(|config| config.loop_device) {
        profile::release_loop_device(number);
    }
    for directory in [bundle::RUNTIME, bundle::SHARED] {
        warn_unless_removed(run_dir, directory, std::fs::remove_dir_all(run_dir.join(directory)));
    }
    for file in bundle::CREATED_FILES {
        warn_unless_removed(run_dir, file, std::fs::remove_file(run_dir.join(file)));
    }
}

fn warn_unless_removed(run_dir: &Path, name: &str, result: std::io::Result<()>) {
    match result {
        Err(err) if err.kind() != std::io::ErrorKind::NotFound => {
            warn!(run_dir = %run_dir.display(), name, %err, "a file of the container cannot be removed");
        }
        _ => {}
    }
}
