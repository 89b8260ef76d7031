//! Releases: what an app runs, and how.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::host::{Device, Mount, Service, is_default, null_as_default};
use crate::resource::Resources;
use crate::time::GoTime;

/// Keys of [`Release::meta`] with a meaning to the platform.
pub mod release_meta {
    /// The kind and the location of code that the platform has fetched, such as `image nginx:1.29`.
    pub const SOURCE: &str = "build.source";
    /// The address from which `taffy` has fetched the code. It may contain a password.
    pub const CLONE_URL: &str = "clone_url";
    /// `true`: made by `git push`; collected when enough newer ones exist.
    pub const GIT: &str = "git";
    /// The commit that was pushed.
    pub const COMMIT: &str = "git.commit";
    /// `true`: made by `docker push`.
    pub const DOCKER: &str = "docker-receive";
    /// `true`: jobs get `DYNO` and `WEB_CONCURRENCY`. Apps that were first pushed to an earlier version lack this key.
    pub const HEROKU_VARIABLES: &str = "heroku.variables";
}

/// Artifacts, environment and process types. Never changes once it is created.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Release {
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub app_id: String,
    /// Ids, in the order of their layers.
    #[serde(rename = "artifacts", skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub artifact_ids: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_as_default")]
    pub env: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_as_default")]
    pub meta: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_as_default")]
    pub processes: BTreeMap<String, ProcessType>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<GoTime>,
    /// Older form: the first of `artifacts`.
    #[serde(rename = "artifact", skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub artifact_id: String,
}

/// How jobs of one type run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessType {
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub args: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_as_default")]
    pub env: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub ports: Vec<ProcessPort>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub volumes: Vec<VolumeReq>,
    /// The count is for each host.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub omni: bool,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub host_network: bool,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub host_pid_namespace: bool,
    /// A job counts as up when it is registered under this name.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub service: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub resurrect: bool,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub resources: Resources,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub mounts: Vec<Mount>,
    /// Some of `zfs`, `kvm`, `loop`.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub profiles: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub linux_capabilities: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub allowed_devices: Vec<Device>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub writeable_cgroups: bool,
    /// Older form: what follows `entrypoint` in `args`.
    #[serde(rename = "cmd", skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub deprecated_cmd: Vec<String>,
    /// Older form: the start of `args`.
    #[serde(rename = "entrypoint", skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub deprecated_entrypoint: Vec<String>,
    /// Older form: a volume at `/data`.
    #[serde(rename = "data", skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub deprecated_data: bool,
}

impl ProcessType {
    /// Rewrites the older forms and fills in default resources, as the controller stores it.
    pub fn normalize(&mut self) {
        if !self.deprecated_entrypoint.is_empty() {
            self.args = [self.deprecated_entrypoint.as_slice(), &self.deprecated_cmd].concat();
        } else if !self.args.ends_with(&self.deprecated_cmd) {
            // The older forms stay in the stored release, so the next release arrives with `cmd` already in its arguments.
            self.args.extend(self.deprecated_cmd.iter().cloned());
        }
        if std::mem::take(&mut self.deprecated_data) && self.volumes.is_empty() {
            self.volumes.push(VolumeReq { path: "/data".into(), delete_on_stop: false });
        }
        self.resources.fill_defaults();
    }

    /// Replaces the command, including its older forms, which [`Self::normalize`] would otherwise put over the new one.
    pub fn set_args(&mut self, args: Vec<String>) {
        self.args = args;
        self.deprecated_entrypoint.clear();
        self.deprecated_cmd.clear();
    }
}

/// A port of a process type. Unlike the host's object, number and protocol are always there.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProcessPort {
    /// 0 lets the host choose.
    #[serde(deserialize_with = "null_as_default")]
    pub port: u16,
    /// `tcp` or `udp`.
    #[serde(deserialize_with = "null_as_default")]
    pub proto: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
}

/// A volume that each job of a type has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeReq {
    /// Where it is mounted.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub path: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub delete_on_stop: bool,
}

/// The entry point of images that buildpacks have built. It sets up the app's environment.
const RUNNER: &str = "/runner/init";

impl Release {
    /// Turns the words that a user has typed into a job's arguments. As on Heroku, they may be a process type, may begin with
    /// `NAME=value`, or may be one quoted shell command.
    pub fn command(&self, words: &[String]) -> Vec<String> {
        let is_slug = self.meta.get(release_meta::GIT).is_some_and(|value| value == "true");
        let is_assignment = |word: &str| word.split_once('=').is_some_and(|(name, _)| !name.contains(['/', ' ']));
        let prefix: &[&str] = match words {
            [first, ..] if first == RUNNER => return words.to_vec(),
            // A slug's runner makes these decisions itself, because it can see whether there is such a program.
            _ if is_slug => &[RUNNER],
            [line] if line.contains(' ') && !line.starts_with(['/', '.']) => &["/bin/sh", "-c"],
            [first, _, ..] if is_assignment(first) => &["env"],
            _ => &[],
        };
        prefix.iter().map(|word| (*word).to_owned()).chain(words.iter().cloned()).collect()
    }
}
