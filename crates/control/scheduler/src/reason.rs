//! Reasons why a job waits, in words that an app developer can act on.

use std::fmt;
use std::sync::Arc;

use flynn_types::id::{HostId, JobId, JobUuid};
use flynn_types::resource::{ResourceType, format_value};

/// Why a pending job does not run yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Its predecessors exited too quickly.
    BackOff {
        seconds: u64,
        last_exit: String,
    },
    NoHosts,
    /// No host has all of these `key=value` tags.
    NoTag(String),
    /// It requests more bytes than the largest host with its tags has.
    Memory {
        needed: i64,
        largest: i64,
        host: String,
    },
    /// Lists the hosts with its tags, and why each accepts no jobs.
    Unschedulable(String),
    /// Its data is on a host that cannot run it.
    VolumeHost {
        volume: String,
        host: String,
        why: String,
    },
    /// Its data is in use.
    VolumeInUse {
        volume: String,
        job: JobUuid,
    },
    /// Another app of its project has not created the volume that they share.
    SharedVolume {
        name: String,
        owner: String,
    },
    /// A drain is copying its data to another host.
    VolumeMoving {
        volume: String,
    },
    /// It replaces a job on this host, whose turn has not come.
    OtherRelease {
        host: String,
    },
    /// It is a peer of a database, and would have to share any host but this one with another peer.
    PeerHost {
        host: String,
    },
    StartFailed {
        host: String,
        error: String,
    },
    Busy {
        host: String,
    },
    Requested {
        host: String,
    },
    /// The hosts that a new leader has not listed yet.
    TakingOver(String),
    /// The omni job belongs on a host that cannot run it now.
    OmniHost {
        host: String,
        why: String,
    },
}

impl Reason {
    /// Whether the job needs a host, tag or volume to change, and not just time.
    pub fn blocks(&self) -> bool {
        match self {
            Self::NoHosts
            | Self::NoTag(_)
            | Self::Memory { .. }
            | Self::Unschedulable(_)
            | Self::VolumeHost { .. }
            | Self::VolumeInUse { .. }
            | Self::OmniHost { .. } => true,
            Self::BackOff { .. }
            | Self::SharedVolume { .. }
            | Self::VolumeMoving { .. }
            | Self::OtherRelease { .. }
            | Self::PeerHost { .. }
            | Self::StartFailed { .. }
            | Self::Busy { .. }
            | Self::Requested { .. }
            | Self::TakingOver(_) => false,
        }
    }
}

/// The error of a host that has no free IP address.
const NO_ADDRESS: &str = "no available ip addresses";

/// Rewords a host's start error for users who do not know its network.
pub(crate) fn host_error(host: &HostId, error: &str) -> String {
    if error.contains(NO_ADDRESS) { format!("no free address on {host}") } else { error.to_owned() }
}

/// Why a scale request is stuck, in words that the app's owner can act on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Jobs of the type keep exiting.
    Crashes { kind: Arc<str>, job: Option<JobId>, cause: String },
    /// No host accepts a job of the type.
    Unplaceable { kind: Arc<str>, why: String },
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crashes { kind, cause, .. } => write!(f, "{kind} job failed to start: {cause}"),
            Self::Unplaceable { kind, why } => write!(f, "cannot start a {kind} job: {why}"),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SharedVolume { name, owner } => {
                write!(f, "it shares the volume {name}, which {owner} of its project does not have yet")
            }
            Self::VolumeMoving { volume } => write!(f, "its volume {volume} is moving to another host"),
            Self::BackOff { seconds, last_exit } => {
                write!(f, "it keeps exiting, so the next start is {seconds} s later; last time: {last_exit}")
            }
            Self::NoHosts => f.write_str("the cluster has no host that runs jobs"),
            Self::NoTag(tags) => write!(f, "no host has tag {tags}"),
            Self::Memory { needed, largest, host } => {
                let size = |bytes| format_value(ResourceType::Memory, bytes);
                let (needed, largest) = (size(*needed), size(*largest));
                write!(f, "it requests {needed} of memory, and the largest host, {host}, has {largest}")
            }
            Self::Unschedulable(hosts) => write!(f, "no host with its tags takes jobs: {hosts}"),
            Self::VolumeHost { volume, host, why } => {
                // `flynn-host status` finds the host in these words.
                write!(
                    f,
                    "its volume {volume} is on {host}, which {why}; decommission the volume to start without its data"
                )
            }
            Self::VolumeInUse { volume, job } => write!(f, "its volume {volume} is in use until job {job} has ended"),
            Self::OtherRelease { host } => write!(f, "a job of another release still has its volume on {host}"),
            Self::PeerHost { host } => {
                write!(f, "it waits for {host}, which does not answer, to get a host of its own")
            }
            Self::StartFailed { host, error } => write!(f, "{host} could not start it, trying again: {error}"),
            Self::Busy { host } => write!(f, "{host} is starting many jobs at once, trying again"),
            Self::Requested { host } => write!(f, "{host} was asked to start it"),
            Self::TakingOver(hosts) => {
                write!(f, "the scheduler has just taken over and is listing the jobs of: {hosts}")
            }
            Self::OmniHost { host, why } => write!(f, "it belongs on {host}, which {why}"),
        }
    }
}
