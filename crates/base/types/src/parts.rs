//! The optional parts of an image, such as the languages of a stack, and their download on first use.
//!
//! A layer that only some jobs need names its parts in [`PARTS`]. A job that chooses parts gets the layers of these, and all
//! layers without a part. A job that makes no choice gets the whole image, as do all apps that were built before there were parts.

use std::collections::BTreeSet;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::host::Mountspec;
use crate::image::{Artifact, ImageLayer};

/// A key of metadata whose value lists parts, separated by commas.
///
/// A layer lists the parts that need it. The manifest of a slug lists the parts of the stack that its app runs on, and a
/// one-off job may list the parts of its own image.
pub const PARTS: &str = "flynn.parts";

/// The names of some parts.
pub type Parts = BTreeSet<String>;

/// Reads a list of parts that are separated by commas or spaces.
pub fn parse(list: &str) -> Parts {
    list.split([',', ' ']).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Returns the value for [`PARTS`].
pub fn to_list(parts: &Parts) -> String {
    parts.iter().map(String::as_str).collect::<Vec<_>>().join(",")
}

/// Returns all parts of an image.
pub fn offered_by(image: &Artifact) -> Parts {
    layers(image).filter_map(parts_of).flatten().collect()
}

/// Returns the parts that the slug among a release's artifacts has chosen. `None` stands for the whole stack.
pub fn chosen_by(artifacts: &[Artifact]) -> Option<Parts> {
    artifacts.iter().find_map(|artifact| artifact.manifest.as_ref()?.meta.get(PARTS)).map(|list| parse(list))
}

/// Returns the layers of an image for a choice of parts, bottom first.
pub fn mountspecs(image: &Artifact, chosen: Option<&Parts>) -> Vec<Mountspec> {
    let is_needed = |layer| parts_of(layer).zip(chosen).is_none_or(|(parts, chosen)| !parts.is_disjoint(chosen));
    let described = image.mountspecs().into_iter().zip(layers(image));
    described.filter(|(_, layer)| is_needed(layer)).map(|(spec, _)| spec).collect()
}

fn layers(image: &Artifact) -> impl Iterator<Item = &ImageLayer> {
    image.manifest.iter().flat_map(|manifest| manifest.rootfs.first()).flat_map(|rootfs| &rootfs.layers)
}

fn parts_of(layer: &ImageLayer) -> Option<Parts> {
    layer.meta.get(PARTS).map(|list| parse(list))
}

/// Names what the hosts should download before an app uses it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewDownload {
    /// The name or id of a provider, for the image of its database engine.
    pub provider: String,
    /// The ids of images.
    pub artifacts: Vec<String>,
    /// The parts of these images, such as `python`. Without this field, a slug among the images chooses, or else all count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts: Option<Vec<String>>,
    /// The time since the first request for this download. An attempt that has failed before that is repeated.
    pub waited_ms: u64,
}

/// The body of a host's `POST /host/layers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LayerRequest {
    pub ids: BTreeSet<String>,
    /// See [`NewDownload::waited_ms`].
    pub waited_ms: u64,
}

impl LayerRequest {
    pub fn new(ids: impl IntoIterator<Item = String>, waited: Duration) -> Self {
        Self { ids: ids.into_iter().collect(), waited_ms: u64::try_from(waited.as_millis()).unwrap_or(u64::MAX) }
    }
}

/// The progress of a download. It has ended when both numbers are equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Download {
    pub done_bytes: u64,
    /// Includes the layers that were there before.
    pub total_bytes: u64,
    /// Whether the cluster has the layers, and is only copying them to its other hosts.
    pub is_copying: bool,
}

impl Download {
    pub fn is_finished(self) -> bool {
        self.done_bytes >= self.total_bytes
    }
}

impl std::fmt::Display for Download {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.is_copying {
            return f.write_str("copying to the other hosts");
        }
        write!(f, "{} of {} MB", self.done_bytes >> 20, self.total_bytes.div_ceil(1 << 20))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::{ImageManifest, ImageRootfs};

    fn stack() -> Artifact {
        let layer = |(id, parts): (&str, Option<&str>)| {
            let meta = parts.map(|parts| (PARTS.to_owned(), parts.to_owned())).into_iter().collect();
            ImageLayer { id: id.to_owned(), meta, ..ImageLayer::default() }
        };
        let layers = [("base", None), ("fonts", Some("java,php")), ("php", Some("php")), ("runner", None)].map(layer);
        let rootfs = vec![ImageRootfs { platform: None, layers: layers.into() }];
        Artifact { manifest: Some(ImageManifest { rootfs, ..ImageManifest::default() }), ..Artifact::default() }
    }

    #[test]
    fn an_app_gets_the_layers_of_its_languages_and_an_older_app_gets_all() {
        for (list, expected) in [
            (None, "base fonts php runner"),
            (Some(""), "base runner"),
            (Some("java,unknown"), "base fonts runner"),
            (Some("php"), "base fonts php runner"),
        ] {
            let meta = list.map(|list| (PARTS.to_owned(), list.to_owned())).into_iter().collect();
            let slug = Artifact { manifest: Some(ImageManifest { meta, ..ImageManifest::default() }), ..stack() };

            let chosen = chosen_by(&[stack(), slug]);
            let ids: Vec<_> = mountspecs(&stack(), chosen.as_ref()).into_iter().map(|layer| layer.id).collect();
            assert_eq!(ids.join(" "), expected);
        }
        assert_eq!(to_list(&offered_by(&stack())), "java,php");
    }
}
