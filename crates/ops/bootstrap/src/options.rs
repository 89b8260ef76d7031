//! The settings that the operator chooses.

use std::path::PathBuf;
use std::time::Duration;

use chrono::{DateTime, Utc};
use flynn_types::backup::Destination;
use flynn_types::secret::Secret;

use crate::error::Error;

/// The settings of a bootstrap.
#[derive(Clone, Debug)]
pub struct Options {
    /// Addresses of the hosts' APIs, such as `http://10.0.0.1:1113`.
    pub hosts: Vec<String>,
    /// The key of the host API, if the hosts require one.
    pub host_key: Option<Secret>,
    /// The number of hosts that must be online before the first step.
    pub min_hosts: usize,
    /// How long to wait for them.
    pub timeout: Duration,
    /// How long to wait for each job that is started directly.
    pub job_timeout: Duration,
    /// Runs one job per process type, and a database without replicas.
    pub singleton: bool,
    /// The ids of the steps to run; `None` runs all.
    pub steps: Option<Vec<String>>,
    /// The state file.
    pub state: PathBuf,
    /// A file from `flynn cluster backup` to restore.
    pub backup: Option<PathBuf>,
    /// The file with the age key, if that backup is encrypted.
    pub identity: Option<PathBuf>,
    /// The destination of a lost cluster's backups, to restore from instead of a file.
    pub bucket: Option<BucketSource>,
    /// Prints the generated secrets.
    pub show_secrets: bool,
}

/// A destination, and the state in it that is to be restored.
#[derive(Clone, Debug)]
pub struct BucketSource {
    pub destination: Destination,
    /// Without a time, exactly this backup is restored. With a time, the id only chooses the cluster that has made it.
    pub backup_id: Option<String>,
    pub time: Option<RestoreTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreTime {
    /// The end of each archived log.
    Latest,
    At(DateTime<Utc>),
}

impl Options {
    /// Checks that this many hosts can form a cluster.
    ///
    /// # Errors
    /// Fails for zero hosts, and for two, which lose their majority when one is unreachable.
    pub fn check_min_hosts(min_hosts: usize) -> Result<(), Error> {
        match min_hosts {
            0 => Err(Error::Message("invalid --min-hosts value".into())),
            2 => Err(Error::Message(
                "the minimum number of hosts for a multi-node cluster is 3, min-hosts=2 is invalid".into(),
            )),
            _ => Ok(()),
        }
    }

    /// Returns how many jobs to run where the manifest asks for `count`.
    pub(crate) fn job_count(&self, count: i64) -> i64 {
        if self.singleton { count.min(1) } else { count }
    }
}
