//! The containers of one daemon.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use flynn_types::id::JobId;
use parking_lot::Mutex;
use tracing::warn;

use crate::cgroup::{CgroupError, Cgroups};
use crate::mount_namespace::EmptyNamespace;

/// Settings of a [`Runtime`].
#[derive(Clone, Debug)]
pub struct RuntimeConfig {
    /// Command to which the run directory is appended, and which calls [`crate::supervise`].
    pub supervisor: Vec<String>,
    /// `flynn-init`: process 1 of the containers, and their monitor.
    pub init_binary: PathBuf,
    /// Name of our cgroup below each hierarchy's root; may have several components.
    pub cgroup_root: String,
}

impl RuntimeConfig {
    /// Uses the current executable as the supervisor, and `flynn` as the cgroup root.
    pub fn new(init_binary: impl Into<PathBuf>) -> Self {
        Self {
            supervisor: vec!["/proc/self/exe".into(), "supervise".into()],
            init_binary: init_binary.into(),
            cgroup_root: "flynn".into(),
        }
    }
}

/// Why containers cannot be run on this machine at all.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    #[error("no supervisor command is configured")]
    NoSupervisor,
    #[error("flynn-init is not at {path}; install it there or pass its path with --flynn-init")]
    NoInit {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("invalid cgroup name {0:?}: it may hold letters, digits, `_`, `.` and `-` and not begin with a dot")]
    CgroupName(String),
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
}

/// Starts, finds and removes containers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Runtime {
    pub(crate) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) config: RuntimeConfig,
    pub(crate) cgroups: Cgroups,
    pub(crate) empty_namespace: Option<EmptyNamespace>,
    /// The previous CPU time of each run directory's container, for computing percentages.
    pub(crate) cpu_samples: Mutex<HashMap<PathBuf, (u64, Instant)>>,
    /// The cgroup of each run directory whose usage was read.
    pub(crate) sampled_cgroups: Mutex<HashMap<PathBuf, String>>,
    /// The earliest start of the next pause. Locked during a pause.
    pub(crate) next_pause: Mutex<Instant>,
}

impl Runtime {
    /// Validates the configuration and detects the cgroup hierarchies. On cgroup v1, mounts missing controllers.
    pub fn new(config: RuntimeConfig) -> Result<Self, RuntimeError> {
        if config.supervisor.is_empty() {
            return Err(RuntimeError::NoSupervisor);
        }
        if !config.cgroup_root.split('/').all(is_cgroup_name) {
            return Err(RuntimeError::CgroupName(config.cgroup_root));
        }
        let init_binary = std::fs::canonicalize(&config.init_binary)
            .map_err(|source| RuntimeError::NoInit { path: config.init_binary.clone(), source })?;
        let cgroups = Cgroups::detect(&config.cgroup_root)?;
        let config = RuntimeConfig { init_binary, ..config };
        let empty_namespace = EmptyNamespace::create()
            .inspect_err(|err| warn!(%err, "cannot make an empty mount namespace: many jobs will start slowly"))
            .ok();
        let next_pause = Mutex::new(Instant::now());
        Ok(Self {
            inner: Arc::new(Inner {
                config,
                cgroups,
                empty_namespace,
                cpu_samples: Mutex::default(),
                sampled_cgroups: Mutex::default(),
                next_pause,
            }),
        })
    }

    /// Creates the partitions' cgroups and sets their CPU shares. Idempotent.
    pub fn ensure_partitions(&self, partitions: &[(String, u64)]) -> Result<(), RuntimeError> {
        if let Some((bad, _)) = partitions.iter().find(|(name, _)| !is_cgroup_name(name)) {
            return Err(RuntimeError::CgroupName(bad.clone()));
        }
        Ok(self.inner.cgroups.ensure_partitions(partitions)?)
    }

    /// Ids of all jobs that have a cgroup in some partition. Those that the daemon does not know are leftovers;
    /// [`Runtime::destroy`] with the run directory that the job had, or would have, removes them.
    pub fn leftovers(&self) -> Vec<String> {
        self.inner.cgroups.job_ids()
    }

    /// Removes our cgroups, partitions and monitors' included, once no job is left. Idempotent.
    pub fn remove_partitions(&self) -> Result<(), RuntimeError> {
        Ok(self.inner.cgroups.remove_root()?)
    }

    /// Cgroup of the container of `run_dir`: as recorded, else the one that carries the directory's name.
    pub(crate) fn cgroup_of(&self, run_dir: &Path) -> Option<String> {
        crate::bundle::recorded_cgroup(run_dir).or_else(|| {
            let id: JobId = run_dir.file_name()?.to_str()?.parse().ok()?;
            self.inner.cgroups.find(id.as_str())
        })
    }
}

/// Whether `name` may be one component of a cgroup's path.
fn is_cgroup_name(name: &str) -> bool {
    flynn_types::id::is_path_safe(name)
}
