//! The settings that a project's file gives a job beyond those of a process type: its user, files, health command and so on.
//!
//! They travel as JSON in one variable of the process type. Earlier clients therefore keep them when they copy a release, and
//! they are encrypted, hidden from viewers, rolled back, exported and backed up like every other variable. The host applies the
//! mounts, and `flynn-init` applies the rest. The job's own process never sees the variable.
//!
//! **Invariant:** anybody who deploys can write these settings, so none of them reaches beyond the job's own container.

#![forbid(unsafe_code)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The variable with the [`JobOptions`].
pub const VARIABLE: &str = "FLYNN_JOB_OPTIONS";

/// As a job's only argument, this stands for [`JobOptions::args`]. A host of an earlier version fails to start such a job,
/// instead of running it without its volumes.
pub const COMMAND_PLACEHOLDER: &str = "command-of-project";

/// A job with this variable has a route only to the network of the cluster's containers.
pub const NO_DEFAULT_ROUTE: &str = "FLYNN_NO_DEFAULT_ROUTE";

/// The variable in which a host lists the mounts of volumes that are still empty, one path on each line.
pub const EMPTY_VOLUMES: &str = "FLYNN_EMPTY_VOLUMES";
/// A job with empty volumes sees its image here, without the mounts that hide parts of it.
pub const IMAGE_PATH: &str = "/.container-image";
/// A volume has this file while it gets the files of the image, so that the next start finishes an interrupted copy.
pub const COPY_MARKER: &str = ".flynn-copying";

/// A host resolves this name to a digest of the addresses of those services of a project that the job uses.
pub const PEERS_DIGEST_NAME: &str = "peers.project.invalid";
/// How often a job with nginx resolves [`PEERS_DIGEST_NAME`].
pub const PEERS_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Leaves time for a few such polls, and for nginx's reload.
const STOP_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobOptions {
    /// The job gets no `PORT`, and finds its own address under its host name.
    pub like_docker: bool,
    /// The commands of Compose files often hold passwords, and viewers can read the arguments of a process type.
    pub args: Vec<String>,
    /// `user` or `user:group`, as names or numbers.
    pub user: String,
    pub working_dir: String,
    pub hostname: String,
    /// Addresses by name, for `/etc/hosts`.
    pub extra_hosts: BTreeMap<String, String>,
    pub stop_signal: Option<i32>,
    pub stop_seconds: Option<u64>,
    pub health: Option<HealthCommand>,
    /// By their paths in the container.
    pub volumes: BTreeMap<String, NamedVolume>,
    /// Empty folders in memory, which hide the image's files at their paths.
    pub tmpfs: BTreeSet<String>,
    /// By their paths in the container.
    pub files: BTreeMap<String, File>,
}

/// The job's services are registered only while this command succeeds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthCommand {
    pub args: Vec<String>,
    pub interval_seconds: u64,
    pub timeout_seconds: u64,
    /// So many failures in a row make a healthy job unhealthy.
    pub retries: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NamedVolume {
    pub name: String,
    pub is_read_only: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct File {
    pub base64: String,
    pub is_executable: bool,
}

impl JobOptions {
    /// Returns the defaults for a job without options.
    pub fn of(env: &BTreeMap<String, String>) -> Result<Self, String> {
        let Some(text) = env.get(VARIABLE) else { return Ok(Self::default()) };
        serde_json::from_str(text).map_err(|err| format!("the variable {VARIABLE} is invalid: {err}"))
    }

    /// Returns how long the job goes on serving after it begins to deregister, because its project may still use its address. The
    /// successor of a job with volumes waits for its end, so such a job stops at once.
    pub fn stop_delay(&self) -> Duration {
        if self.like_docker && self.volumes.is_empty() { STOP_DELAY } else { Duration::ZERO }
    }

    pub fn store_in(&self, env: &mut BTreeMap<String, String>) {
        if *self == Self::default() {
            env.remove(VARIABLE);
        } else {
            env.insert(VARIABLE.to_owned(), serde_json::json!(self).to_string());
        }
    }
}
