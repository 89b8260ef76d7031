//! The description of a project. Its comments appear in the JSON Schema of `flynn.toml`.
//!
//! The controller stores the last description, so keys may be added, but never removed or renamed.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::preview::PreviewSettings;
use flynn_types::scaling::{Autoscale, Sleep};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Stands on both sides of a reference such as `db.url`, which is resolved only once the database exists.
pub const DATABASE_MARK: char = '\u{fdd0}';

/// Returns the names of the databases that a variable's value refers to.
pub fn referenced_databases(value: &str) -> impl Iterator<Item = &str> {
    let references = value.split(DATABASE_MARK).skip(1).step_by(2);
    references.map(|reference| reference.rsplit_once('.').unwrap_or_default().0)
}

/// A project: apps that reach each other by the names in this file. Every text may refer to `${VARIABLE}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Description {
    /// The default is the name of the file's folder.
    pub name: String,
    /// One sentence, which a catalogue shows.
    pub description: String,
    /// Variables of all apps.
    pub env: BTreeMap<String, String>,
    /// Variables whose values the cluster keeps.
    pub secrets: BTreeMap<String, Secret>,
    pub databases: BTreeMap<String, Database>,
    pub apps: BTreeMap<String, AppSpec>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Secret {
    /// Generates so many hexadecimal digits once. Without this, `flynn apply --set NAME=value` gives the value.
    pub generate: Option<u8>,
}

/// A managed database. Variables can refer to `${NAME.url}`, and likewise to `host`, `user`, `password` and `database`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Database {
    pub engine: Engine,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Engine {
    Postgres,
    Mysql,
    Redis,
    Mongodb,
}

impl Engine {
    pub const ALL: [Self; 4] = [Self::Postgres, Self::Mysql, Self::Redis, Self::Mongodb];
    pub const FIELDS: [&str; 5] = ["url", "host", "user", "password", "database"];

    pub fn provider(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
            Self::Redis => "redis",
            Self::Mongodb => "mongodb",
        }
    }
}

/// An app. Without `image` and `build`, its code comes from `git push`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AppSpec {
    /// Its name in the cluster. The default is `PROJECT-NAME`, or `PROJECT` if both names are equal.
    pub app: String,
    pub image: String,
    pub build: Option<Build>,
    pub env: BTreeMap<String, String>,
    /// Variables that get the project's secret of the same name. Without such a secret, they keep their present value.
    pub secrets: BTreeSet<String>,
    /// The databases to attach.
    pub databases: BTreeSet<String>,
    /// By process type. An image has the type `web` unless this names others.
    pub processes: BTreeMap<String, Process>,
    /// Serves the app below the cluster's domain. Variables can refer to that address as `${NAME.domain}`.
    pub public: bool,
    /// Further addresses. They also make the app public.
    pub domains: Vec<Domain>,
    /// Ports of the app that get a TCP route.
    pub tcp_ports: BTreeSet<u16>,
    /// Ports of the app that get a UDP route.
    pub udp_ports: BTreeSet<u16>,
    pub schedules: BTreeSet<ScheduleSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep: Option<Sleep>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previews: Option<PreviewSettings>,
    /// By their paths in the container.
    pub files: BTreeMap<String, FileSpec>,
    /// Empty folders in memory.
    pub tmpfs: BTreeSet<String>,
    /// Further names under which the project's jobs find the app.
    pub aliases: BTreeSet<String>,
    /// The apps that must be healthy, or have run, before an apply starts this one.
    pub depends_on: BTreeSet<String>,
    /// The app restarts when an apply replaces one of these.
    pub restart_with: BTreeSet<String>,
    /// The app's command runs to its end during an apply, as a migration does.
    pub run_once: bool,
    /// The seconds within which new jobs must be healthy.
    pub start_timeout: Option<u16>,
    /// Runs the image as Docker does: without `PORT`, and with its own health check and stop signal.
    pub like_docker: bool,
    /// `user` or `user:group`, as names or numbers.
    pub user: String,
    pub working_dir: String,
    pub hostname: String,
    /// Addresses by name, for `/etc/hosts`.
    pub extra_hosts: BTreeMap<String, String>,
    /// Such as `SIGINT`.
    pub stop_signal: String,
    /// The seconds between that signal and SIGKILL.
    pub stop_timeout: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Build {
    /// Relative to this file, or to the top of `git`.
    pub folder: String,
    /// The address of another repository.
    pub git: String,
    /// A tag, branch or commit of that repository.
    #[serde(rename = "ref")]
    pub reference: String,
    /// Relative to the folder. Without it, the builder is chosen as for a push.
    pub dockerfile: String,
    /// A stage of the Dockerfile.
    pub target: String,
    pub args: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Process {
    pub command: Option<Command>,
    pub entrypoint: Option<Vec<String>>,
    /// The number of jobs. Without it, the type starts with one job, and keeps what `flynn scale` sets.
    pub count: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<Autoscale>,
    /// The port for HTTP requests.
    pub port: Option<u16>,
    /// As for `flynn limit`, such as `memory = "512MB"`.
    pub limits: BTreeMap<String, String>,
    pub health: Option<Health>,
    /// By their paths in the container.
    pub volumes: BTreeMap<String, Volume>,
}

/// A line for the shell, or the words that follow the image's entry point.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "a command is a text or a list of texts")]
pub enum Command {
    Shell(String),
    Words(Vec<String>),
}

impl Command {
    pub fn args(&self) -> Vec<String> {
        match self {
            Self::Shell(line) => vec!["/bin/sh".to_owned(), "-c".to_owned(), line.clone()],
            Self::Words(words) => words.clone(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Health {
    /// A path that must answer with status 200.
    pub path: String,
    /// A command that must succeed. An empty list turns the image's check off.
    pub command: Option<Command>,
    /// In seconds. The default is 30.
    pub interval: Option<u16>,
    /// In seconds. The default is 30.
    pub timeout: Option<u16>,
    /// The default is 3.
    pub retries: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Volume {
    /// Apps share the volumes that have the same name. A named volume starts with the image's files at its path.
    pub name: String,
    /// Such as `10GB`.
    pub size: String,
    /// Only for a named volume.
    pub read_only: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Domain {
    pub host: String,
    pub path: String,
    /// The default is the app's port for HTTP requests.
    pub port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleSpec {
    /// Five fields such as `0 3 * * *`, or a name such as `@daily`.
    pub cron: String,
    pub command: Command,
    #[serde(default)]
    pub time_zone: String,
}

/// A mounted file, with one of `source`, `content` and `base64`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FileSpec {
    /// A file or folder, relative to this file.
    pub source: String,
    pub content: String,
    pub base64: String,
    pub executable: bool,
}

impl AppSpec {
    pub fn has_source(&self) -> bool {
        !self.image.is_empty() || self.build.is_some()
    }

    /// Returns the process type that gets the app's requests, short names and named volumes.
    pub fn main_type(&self) -> &str {
        let is_image = !self.image.is_empty() || self.build.as_ref().is_some_and(|build| !build.dockerfile.is_empty());
        let usual = ["web", "app"].into_iter().find(|kind| self.processes.contains_key(*kind));
        let first = self.processes.keys().next().filter(|_| is_image || self.run_once);
        usual.or(first.map(String::as_str)).unwrap_or("web")
    }

    pub fn named_volumes(&self) -> impl Iterator<Item = &Volume> {
        self.processes.values().flat_map(|process| process.volumes.values()).filter(|volume| !volume.name.is_empty())
    }
}

impl Description {
    /// Returns the apps so that each follows those that it depends on. Leaves out the apps that wait for a circle.
    pub fn start_order(&self) -> Vec<&str> {
        let mut order = Vec::new();
        loop {
            let started: BTreeSet<&str> = order.iter().copied().collect();
            for (name, app) in self.apps.iter().filter(|(name, _)| !started.contains(name.as_str())) {
                if app.depends_on.iter().all(|other| started.contains(other.as_str())) {
                    order.push(name.as_str());
                }
            }
            if order.len() == started.len() {
                return order;
            }
        }
    }
}

/// Reduces a text to lower-case words with dashes between them.
pub fn slug(text: &str) -> String {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

/// Returns the name in the cluster for an app of a project's file.
pub fn app_name(project: &str, service: &str) -> String {
    let service = slug(service);
    if service == project { service } else { format!("{project}-{service}") }
}
