//! The contents of a release, and the names of its files in a repository.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::image::Artifact;
use serde::{Deserialize, Serialize};

use crate::Version;

/// The client that servers get.
pub const LINUX_CLIENT: &str = "flynn-linux-x86_64";
/// The channel of hosts and clients that have chosen none.
pub const DEFAULT_CHANNEL: &str = "stable";

/// Lists the programs and images of a release.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub version: Version,
    /// `flynn-host`, `flynn-init`, and clients as `flynn-OS-ARCHITECTURE`.
    pub programs: BTreeSet<String>,
    /// By name, without addresses: each host fills in its own.
    pub images: BTreeMap<String, Artifact>,
}

impl Manifest {
    /// Returns the ids of all images' layers.
    pub fn layers(&self) -> BTreeSet<String> {
        self.images.values().flat_map(Artifact::mountspecs).map(|layer| layer.id).collect()
    }
}

/// Returns the target whose content is the channel's current version.
pub fn channel_target(channel: &str) -> String {
    format!("channel-{channel}")
}

pub fn manifest_target(version: Version) -> String {
    format!("release-{version}.json")
}

pub fn program_target(program: &str, version: Version) -> String {
    format!("{program}-{version}")
}

/// Releases share the layers that they have in common.
pub fn layer_target(id: &str) -> String {
    format!("{id}.squashfs")
}
