//! The configuration of an image (OCI image specification, "Image Configuration").

use std::collections::BTreeMap;

use flynn_types::image::ImageEntrypoint;
use serde::{Deserialize, Deserializer};

use crate::Digest;

/// The configuration of an image, as far as it is used.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Config {
    pub architecture: String,
    pub os: String,
    #[serde(deserialize_with = "null_as_default")]
    pub config: Settings,
    pub rootfs: Rootfs,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Rootfs {
    /// Digests of the uncompressed layers, bottom first.
    #[serde(deserialize_with = "null_as_default")]
    pub diff_ids: Vec<Digest>,
}

/// How containers of the image run.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Settings {
    /// `USER`: `user[:group]`, by name or number.
    pub user: String,
    /// `EXPOSE`: `80/tcp`
    #[serde(deserialize_with = "null_as_default")]
    pub exposed_ports: BTreeMap<String, serde::de::IgnoredAny>,
    /// `VOLUME`
    #[serde(deserialize_with = "null_as_default")]
    pub volumes: BTreeMap<String, serde::de::IgnoredAny>,
    /// `NAME=value`
    #[serde(deserialize_with = "null_as_default")]
    pub env: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub entrypoint: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub cmd: Vec<String>,
    pub working_dir: String,
    /// `ONBUILD`, for images that build on this one.
    #[serde(deserialize_with = "null_as_default")]
    pub on_build: Vec<String>,
    /// `SHELL`, for images that build on this one.
    #[serde(deserialize_with = "null_as_default")]
    pub shell: Vec<String>,
    /// `STOPSIGNAL`, by name or number.
    #[serde(deserialize_with = "null_as_default")]
    pub stop_signal: String,
    #[serde(deserialize_with = "null_as_default")]
    pub healthcheck: Healthcheck,
}

/// `HEALTHCHECK`
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Healthcheck {
    /// Begins with `CMD`, `CMD-SHELL` or `NONE`.
    #[serde(deserialize_with = "null_as_default")]
    pub test: Vec<String>,
}

fn null_as_default<'de, T: Default + Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    Option::<T>::deserialize(from).map(Option::unwrap_or_default)
}

impl Settings {
    /// Returns the environment variables. Entries without `=` are ignored.
    pub fn variables(&self) -> BTreeMap<String, String> {
        let pairs = self.env.iter().filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Converts the settings into a Flynn entrypoint. `user` is omitted, because resolving it needs the image's files.
    pub fn entrypoint(&self) -> ImageEntrypoint {
        ImageEntrypoint {
            env: self.variables(),
            working_dir: self.working_dir.clone(),
            args: self.entrypoint.iter().chain(&self.cmd).cloned().collect(),
            ..ImageEntrypoint::default()
        }
    }

    /// The TCP ports that it listens on, lowest first.
    pub fn tcp_ports(&self) -> Vec<u16> {
        let ports = self.exposed_ports.keys().filter_map(|text| match text.split_once('/') {
            None => text.parse().ok(),
            Some((port, "tcp")) => port.parse().ok(),
            Some(_) => None,
        });
        let mut ports: Vec<u16> = ports.filter(|port| *port > 0).collect();
        ports.sort_unstable();
        ports.dedup();
        ports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_without_settings_has_nulls() {
        let text = r#"{"architecture":"amd64","os":"linux","config":{"Env":null,"Cmd":["b"],"Entrypoint":["a"],
            "ExposedPorts":{"8443/tcp":{},"53/udp":{},"80":{},"0/tcp":{}},"WorkingDir":"/srv","User":"node"},
            "rootfs":{"type":"layers","diff_ids":null}}"#;
        let config: Config = serde_json::from_str(text).unwrap();
        let entrypoint = config.config.entrypoint();
        assert_eq!((entrypoint.args, entrypoint.working_dir), (vec!["a".into(), "b".into()], "/srv".into()));
        assert_eq!(config.config.tcp_ports(), [80, 8443]);
        assert!(serde_json::from_str::<Config>(r#"{"config":null}"#).unwrap().config.env.is_empty());
    }

    #[test]
    fn variables_have_a_name_and_a_value() {
        let env = ["A=1=2", "B=", "C"].map(str::to_owned).to_vec();
        let variables = Settings { env, ..Settings::default() }.variables();
        assert_eq!(
            variables.into_iter().collect::<Vec<_>>(),
            [("A".into(), "1=2".into()), ("B".into(), String::new())]
        );
    }
}
