//! The contents of a release, and the names of its files in a repository.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::engine::{ENGINES, PLATFORM_SERVER};
use flynn_types::image::Artifact;
use flynn_types::parts::{self, Parts};
use serde::{Deserialize, Serialize};

use crate::{Target, Version};

/// The client that servers get.
pub const LINUX_CLIENT: &str = "flynn-linux-x86_64";
/// The channel of hosts and clients that have chosen none.
pub const DEFAULT_CHANNEL: &str = "stable";
/// PostgreSQL 15 and the stack `heroku-24`, which only the clusters and backups of earlier releases need.
pub const OLD_IMAGES: [&str; 3] = ["postgres", "slugbuilder-24", "slugrunner-24"];

/// Lists the programs and images of a release.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub version: Version,
    /// `flynn-host`, `flynn-init`, and clients as `flynn-OS-ARCHITECTURE`.
    pub programs: BTreeSet<String>,
    /// By name, without addresses: each host fills in its own.
    pub images: BTreeMap<String, Artifact>,
    /// The SHA-256 of each layer that hosts download only on first use, by the layer's id. A daemon of an earlier release ignores
    /// this field, and downloads all layers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub optional_layers: BTreeMap<String, String>,
}

impl Manifest {
    /// Returns the ids of all images' layers.
    pub fn layers(&self) -> BTreeSet<String> {
        self.images.values().flat_map(Artifact::mountspecs).map(|layer| layer.id).collect()
    }

    /// Returns the ids of the layers that a new cluster needs before it has apps.
    pub fn core_layers(&self) -> BTreeSet<String> {
        let is_core = |name: &str| {
            let is_engine = ENGINES.iter().any(|engine| engine.image == name && engine.provider != PLATFORM_SERVER);
            !is_engine && !OLD_IMAGES.contains(&name)
        };
        let images = self.images.iter().filter(|(name, _)| is_core(name));
        images.flat_map(|(_, image)| parts::mountspecs(image, Some(&Parts::new()))).map(|layer| layer.id).collect()
    }

    /// Returns the ids of the layers in the ordinary bundle, which are all that a new cluster can come to need.
    pub fn current_layers(&self) -> BTreeSet<String> {
        let images = self.images.iter().filter(|(name, _)| !OLD_IMAGES.contains(&name.as_str()));
        images.flat_map(|(_, image)| image.mountspecs()).map(|layer| layer.id).collect()
    }

    /// Returns the name of the smallest bundle that has each layer.
    pub fn bundle_names(&self) -> BTreeMap<String, String> {
        let current = self.current_layers();
        let name_for =
            |id: &String| if current.contains(id) { bundle_name(self.version) } else { full_bundle_name(self.version) };
        self.layers().into_iter().map(|id| (id.clone(), name_for(&id))).collect()
    }

    /// Describes the files of the optional layers, by id.
    pub fn optional_targets(&self) -> BTreeMap<String, Target> {
        let mut targets = BTreeMap::new();
        for layer in self.images.values().flat_map(Artifact::mountspecs) {
            if let Some(sha256) = self.optional_layers.get(&layer.id) {
                let length = u64::try_from(layer.size).unwrap_or(0);
                targets
                    .insert(layer.id.clone(), Target { name: layer_target(&layer.id), length, sha256: sha256.clone() });
            }
        }
        targets
    }
}

pub fn bundle_name(version: Version) -> String {
    format!("flynn-{version}.tar")
}

/// This bundle also has the [`OLD_IMAGES`]. It stands alone, because the `flynn-host` of earlier releases reads only one file.
pub fn full_bundle_name(version: Version) -> String {
    format!("flynn-{version}-full.tar")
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
