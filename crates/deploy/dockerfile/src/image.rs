//! An image's configuration and layers.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::image::{ImageEntrypoint, ImageLayer};
use serde::{Deserialize, Serialize};

/// The preferred ports if an image exposes several.
const WEB_PORTS: [u16; 2] = [80, 8080];

/// A base image, or the result of the steps so far.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Image {
    pub env: BTreeMap<String, String>,
    /// `user` or `user:group`, as names or numbers.
    pub user: String,
    pub working_dir: String,
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// The exposed TCP ports.
    pub ports: BTreeSet<u16>,
    /// The `ONBUILD` triggers, which run first in stages that are based on this image.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub on_build: Vec<String>,
    /// The paths of `VOLUME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The `ARG`s in scope. Stages that are based on this one inherit them; jobs do not get them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub arguments: BTreeMap<String, String>,
    /// The `SHELL`; empty for the default.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shell: Vec<String>,
    /// The `STOPSIGNAL` of the base image. Only projects use it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    /// The `HEALTHCHECK` of the base image, beginning with `CMD`, `CMD-SHELL` or `NONE`. Only projects use it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub health_test: Vec<String>,
    /// Bottom first.
    pub layers: Vec<ImageLayer>,
}

impl Image {
    /// Returns how to start the image's jobs. Omits `user`, which only the image's files can resolve.
    pub fn to_entrypoint(&self) -> ImageEntrypoint {
        ImageEntrypoint {
            env: self.env.clone(),
            working_dir: self.working_dir.clone(),
            args: self.entrypoint.iter().chain(&self.cmd).cloned().collect(),
            ..ImageEntrypoint::default()
        }
    }

    /// Returns the exposed ports, with the one for web requests first.
    pub fn ports(&self) -> Vec<u16> {
        let mut ports: Vec<_> = self.ports.iter().copied().collect();
        ports.sort_by_key(|port| WEB_PORTS.iter().position(|web| web == port).unwrap_or(WEB_PORTS.len()));
        ports
    }
}

/// Parses an `EXPOSE` argument: `80`, `80/tcp`, `8000-8010`. Ignores UDP ports, which Flynn does not route.
pub(crate) fn tcp_ports(text: &str) -> Result<Vec<u16>, String> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if first > 0 && first <= last => {
            Ok(if protocol.eq_ignore_ascii_case("tcp") { (first..=last).collect() } else { Vec::new() })
        }
        _ => Err(format!("{text} is not a valid port")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_web_port_comes_first() {
        let ports = ["443", "8080/TCP", "53/udp", "81-82"].into_iter().flat_map(|text| tcp_ports(text).unwrap());
        assert_eq!(Image { ports: ports.collect(), ..Image::default() }.ports(), [8080, 81, 82, 443]);
        assert!(["0", "x", "9-8", "70000"].into_iter().all(|text| tcp_ports(text).is_err()));
    }
}
