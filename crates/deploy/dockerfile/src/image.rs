//! What an image says about itself, and where the platform has it.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::image::{ImageEntrypoint, ImageLayer};
use serde::{Deserialize, Serialize};

/// Of several ports, these are the ones for people.
const WEB_PORTS: [u16; 2] = [80, 8080];

/// An image: the base at first, and then what each step makes of it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Image {
    pub env: BTreeMap<String, String>,
    /// Name or number, with `:` and a group's after it.
    pub user: String,
    pub working_dir: String,
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// Those of TCP.
    pub ports: BTreeSet<u16>,
    /// What is done at first by those who build on the image, as it stands after `ONBUILD`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub on_build: Vec<String>,
    /// Bottom first.
    pub layers: Vec<ImageLayer>,
}

impl Image {
    /// How jobs of the image are started. Whose `user` the name is, only the image's files say.
    pub fn start(&self) -> ImageEntrypoint {
        // In canonical JSON control characters are raw, which not every reader takes.
        let escaped = |value: &str| value.replace('\t', "\\t").replace('\n', "\\n").replace('\r', "\\r");
        ImageEntrypoint {
            env: self.env.iter().map(|(name, value)| (name.clone(), escaped(value))).collect(),
            working_dir: self.working_dir.clone(),
            args: self.entrypoint.iter().chain(&self.cmd).cloned().collect(),
            ..ImageEntrypoint::default()
        }
    }

    /// Where requests go, first.
    pub fn ports(&self) -> Vec<u16> {
        let mut ports: Vec<_> = self.ports.iter().copied().collect();
        ports.sort_by_key(|port| WEB_PORTS.iter().position(|web| web == port).unwrap_or(WEB_PORTS.len()));
        ports
    }
}

/// Ports as `EXPOSE` has them: `80`, `80/tcp`, `8000-8010`. Those of UDP are of no use to the platform.
pub(crate) fn tcp_ports(text: &str) -> Result<Vec<u16>, String> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if first > 0 && first <= last => {
            Ok(if protocol.eq_ignore_ascii_case("tcp") { (first..=last).collect() } else { Vec::new() })
        }
        _ => Err(format!("{text} is no port")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_for_people_comes_first() {
        let ports = ["443", "8080/TCP", "53/udp", "81-82"].into_iter().flat_map(|text| tcp_ports(text).unwrap());
        assert_eq!(Image { ports: ports.collect(), ..Image::default() }.ports(), [8080, 81, 82, 443]);
        assert!(["0", "x", "9-8", "70000"].into_iter().all(|text| tcp_ports(text).is_err()));
    }
}
