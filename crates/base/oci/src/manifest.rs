//! Manifests of images, and lists of them: those of OCI and of Docker, which differ only in the names of media types.

use serde::Deserialize;

use crate::{Digest, Error};

/// The `Accept` header: OCI image specification "Media Types", and Docker's image manifest version 2 schema 2.
pub(crate) const ACCEPTED: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json";

/// Longest manifest or configuration in bytes, as registries limit them.
pub(crate) const MAX_LENGTH: usize = 4 << 20;

/// Deepest nesting of lists: a layout's index names the index of an image's platforms.
pub(crate) const MAX_DEPTH: usize = 3;

/// A manifest, or a list of manifests.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum Manifest {
    Image { config: Descriptor, layers: Vec<Descriptor> },
    Index { manifests: Vec<Descriptor> },
}

/// A reference to content by its digest.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Descriptor {
    pub(crate) digest: Digest,
    #[serde(default)]
    pub(crate) size: u64,
    pub(crate) platform: Option<Platform>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Platform {
    pub(crate) architecture: String,
    pub(crate) os: String,
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)
    }
}

impl Manifest {
    pub(crate) fn parse(bytes: &[u8], what: &str) -> Result<Self, Error> {
        serde_json::from_slice(bytes).map_err(|err| Error::Json { what: what.to_owned(), err })
    }
}

/// Chooses the manifest for `architecture` on Linux. One without a platform qualifies; its configuration is checked
/// later.
pub(crate) fn choose(manifests: &[Descriptor], architecture: &str) -> Result<Digest, Error> {
    let expected = Platform { architecture: architecture.to_owned(), os: "linux".to_owned() };
    let fits = |it: &&Descriptor| it.platform.as_ref().is_none_or(|platform| *platform == expected);
    let matching: Vec<_> = manifests.iter().filter(fits).collect();
    match matching[..] {
        [one] => Ok(one.digest),
        [] => {
            // Attestations of a build are listed as images for an unknown platform.
            let platforms = manifests.iter().filter_map(|it| it.platform.as_ref()).filter(|it| it.os != "unknown");
            Err(Error::Platform { expected: expected.to_string(), found: platforms.map(Platform::to_string).collect() })
        }
        // Variants of an architecture: the first is the general one.
        [first, ..] if first.platform.is_some() => Ok(first.digest),
        _ => Err(Error::InvalidImage(format!("expected 1 image, got {}", matching.len()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_gives_the_image_for_the_cluster() {
        let list = |platforms: &[(&str, &str)]| -> Vec<Descriptor> {
            let descriptor = |(number, (os, architecture)): (usize, &(&str, &str))| Descriptor {
                digest: Digest::of(&[number as u8]),
                size: 0,
                platform: (!os.is_empty())
                    .then(|| Platform { os: (*os).to_owned(), architecture: (*architecture).to_owned() }),
            };
            platforms.iter().enumerate().map(descriptor).collect()
        };
        let chosen = |platforms: &[(&str, &str)]| choose(&list(platforms), "amd64").map_err(|err| err.to_string());
        let second = Ok(Digest::of(&[1]));
        assert_eq!(chosen(&[("linux", "arm64"), ("linux", "amd64"), ("unknown", "unknown")]), second);
        assert_eq!(chosen(&[("linux", "arm64"), ("linux", "amd64"), ("linux", "amd64")]), second);
        assert_eq!(chosen(&[("", "")]), Ok(Digest::of(&[0])));
        assert_eq!(chosen(&[("", ""), ("", "")]), Err("expected 1 image, got 2".into()));
        let none = "there is no image for linux/amd64, only for linux/arm64, windows/amd64";
        assert_eq!(chosen(&[("linux", "arm64"), ("windows", "amd64"), ("unknown", "unknown")]), Err(none.into()));
    }
}
