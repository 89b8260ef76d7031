//! The daemon's command line and configuration file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::{Args, FromArgMatches as _, ValueEnum};
use flynn_container::RuntimeConfig;
use flynn_types::secret::Secret;
use flynn_volume::ProviderChoice;
use serde::{Deserialize, Serialize};

/// Where the configuration file is unless `FLYNN_HOST_CONFIG` names another.
pub(crate) const CONFIG_FILE: &str = "/etc/flynn/host.json";
/// Port of discoverd.
pub(super) const DISCOVERD_PORT: u16 = 1111;
const DEFAULT_PARTITIONS: &str = "system=cpu_shares:4096 background=cpu_shares:4096 user=cpu_shares:8192";
const MANDATORY_PARTITIONS: [&str; 3] = ["user", "system", "background"];
const DEFAULT_JOB_CONCURRENCY: usize = 4;

/// Whether jobs are stopped when the daemon exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnExit {
    /// Stop them when the machine goes down, keep them otherwise.
    Auto,
    Keep,
    Stop,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// Port of the host API
    #[arg(long, value_name = "PORT", default_value_t = 1113)]
    pub(crate) http_port: u16,
    /// Address published in service discovery [default: the last one; else the one that the peers reach]
    #[arg(long, value_name = "IP")]
    pub(crate) external_ip: Option<std::net::Ipv4Addr>,
    /// Address to listen on [default: all]
    #[arg(long, value_name = "IP", default_value = "")]
    pub(crate) listen_ip: String,
    /// File with the state of jobs and volumes
    #[arg(long, value_name = "PATH", default_value = "/var/lib/flynn/host-state.redb")]
    pub(crate) state: PathBuf,
    /// File with the state of log sinks [default: beside the state]
    #[arg(long, value_name = "PATH")]
    pub(crate) sink_state: Option<PathBuf>,
    /// Host id, without dashes [default: the last one; else the host name without its dashes]
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<String>,
    /// Comma separated tags, KEY=VAL or KEY
    #[arg(long, value_name = "TAGS", default_value = "")]
    pub(crate) tags: String,
    /// Stop all known jobs before starting
    #[arg(long)]
    pub(crate) force: bool,
    /// Directory of volumes
    #[arg(long, value_name = "PATH", default_value = "/var/lib/flynn/volumes")]
    pub(crate) volpath: PathBuf,
    /// Volume provider, `zfs` or `dir` [default: that of existing volumes; else zfs if the kernel has it, else dir]
    #[arg(long, value_name = "VOL")]
    pub(crate) vol_provider: Option<String>,
    /// Container backend, only `libcontainer`
    #[arg(long, value_name = "BACKEND", default_value = "libcontainer")]
    pub(crate) backend: String,
    /// Init program of containers
    #[arg(long, alias = "init-path", value_name = "PATH", default_value = "/usr/local/bin/flynn-init")]
    pub(crate) flynn_init: PathBuf,
    /// Directory of job logs and the daemon's log
    #[arg(long, value_name = "DIR", default_value = "/var/log/flynn")]
    pub(crate) log_dir: PathBuf,
    /// Space for the logs of all jobs [default: a tenth of the disk, at most 10240]
    #[arg(long, value_name = "MB")]
    pub(crate) max_log_megabytes: Option<u32>,
    /// The daemon's log [default: flynn-host.log in the log directory]
    #[arg(long, value_name = "FILE")]
    pub(crate) log_file: Option<PathBuf>,
    /// Comma separated addresses of other hosts of the cluster
    #[arg(long, value_name = "IPLIST", default_value = "")]
    pub(crate) peer_ips: String,
    /// Token of `flynn-host join-token`, for a host that may not join by its address
    #[arg(long, value_name = "TOKEN")]
    pub(crate) join_token: Option<flynn_membership::JoinToken>,
    /// Keep a cluster that has no secret without one: no encryption between hosts or in the database
    #[arg(long)]
    pub(crate) no_encryption: bool,
    /// Run the jobs of apps without a user namespace, so that their root is the host's
    #[arg(long)]
    pub(crate) no_user_namespaces: bool,
    /// Bridge of the containers
    #[arg(long, value_name = "NAME", default_value = "flynnbr0")]
    pub(crate) bridge_name: String,
    /// Network of all hosts' containers; only the first host's counts [default: 10.213.0.0/16, if unused]
    #[arg(long, value_name = "CIDR")]
    pub(crate) network: Option<String>,
    /// Do not restart jobs after a reboot
    #[arg(long)]
    pub(crate) no_resurrect: bool,
    /// Containers started at once
    #[arg(long, value_name = "NUM", default_value = "4")]
    pub(crate) max_job_concurrency: String,
    /// Resource partitions, NAME=cpu_shares:NUM, separated by spaces
    #[arg(long, value_name = "PARTITIONS", default_value = DEFAULT_PARTITIONS)]
    pub(crate) partitions: String,
    /// Log level of container inits
    #[arg(long, value_name = "LEVEL", default_value = "info", value_parser = ["debug", "info", "warn", "error", "crit"])]
    pub(crate) init_log_level: String,
    /// ZFS pool of volumes
    #[arg(long, value_name = "NAME", default_value = "flynn-default")]
    pub(crate) zpool_name: String,
    /// Parent of all Flynn cgroups
    #[arg(long, value_name = "PATH", default_value = "flynn")]
    pub(crate) cgroup_root: String,
    /// Key that requests to the host API must carry [env: FLYNN_HOST_AUTH_KEY]
    #[arg(long, value_name = "KEY")]
    pub(crate) auth_key: Option<Secret>,
    /// Let jobs of apps share the host's network and processes when they ask for it: such a job can do anything in the
    /// cluster
    #[arg(long)]
    pub(crate) privileged_apps: bool,
    /// Whether to stop jobs when the daemon exits
    #[arg(long, value_name = "WHAT", default_value = "auto")]
    pub(crate) on_exit: OnExit,
    /// File written as the containers' /etc/resolv.conf
    #[arg(long, value_name = "PATH", default_value = "/etc/flynn/resolv.conf")]
    pub(crate) resolv_conf: PathBuf,
    /// Directory of programs that replace those in the containers' /bin
    #[arg(long, value_name = "DIR", default_value = "/etc/flynn/bin-overrides")]
    pub(crate) bin_overrides: PathBuf,
    /// Seconds after which an unreachable Raft voter is replaced by another host
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub(crate) replace_voters_after: Option<u64>,
    /// Seconds after which a silent host counts as lost, and its database peer is replaced
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    pub(crate) lost_after: u64,
    /// Shell command by which `flynn-host patch` updates this host [default: apt-get upgrade]
    #[arg(long, value_name = "COMMAND")]
    pub(crate) patch_command: Option<String>,
    /// Shell command by which `flynn-host patch` reboots this host
    #[arg(long, value_name = "COMMAND", default_value = "systemctl reboot")]
    pub(crate) reboot_command: String,
    /// Remove network, cgroups and mounts of this daemon, and exit
    #[arg(long)]
    pub(crate) clean_up: bool,
}

impl Options {
    /// Returns the directory of the state file and of the daemon's other persistent data.
    pub(super) fn state_dir(&self) -> PathBuf {
        self.state.parent().map_or_else(|| PathBuf::from("."), PathBuf::from)
    }

    /// Creates that directory for root alone. An existing one is closed only if it is Flynn's by its name: `--state` may
    /// name a file in a directory that others use.
    pub(super) fn create_state_dir(&self) -> std::io::Result<()> {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = self.state_dir();
        let is_ours = dir.ends_with("flynn") || !dir.exists();
        std::fs::create_dir_all(&dir)?;
        if is_ours {
            std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700))?;
        }
        Ok(())
    }

    pub(super) fn provider(&self) -> anyhow::Result<ProviderChoice> {
        match self.vol_provider.as_deref() {
            None | Some("") => Ok(ProviderChoice::Auto),
            Some("zfs") => Ok(ProviderChoice::Zfs),
            Some("dir") => Ok(ProviderChoice::Dir),
            Some(other) => bail!("unknown volume provider: {other:?}"),
        }
    }

    /// Whether the volumes are in ZFS, or will be after the first start.
    pub(crate) fn uses_zfs(&self) -> anyhow::Result<bool> {
        Ok(self.provider()?.on_this_host(&self.volpath) == ProviderChoice::Zfs)
    }

    pub(super) fn runtime_config(&self) -> RuntimeConfig {
        RuntimeConfig { cgroup_root: self.cgroup_root.clone(), ..RuntimeConfig::new(&self.flynn_init) }
    }

    /// Whether a daemon of any version has run with this state.
    pub(super) fn has_run(&self) -> bool {
        self.state.exists()
    }
}

/// Options whose values are secrets.
const SECRET_OPTIONS: [&str; 2] = ["--join-token", "--auth-key"];
/// Options whose values may contain secrets.
const COMMAND_OPTIONS: [&str; 2] = ["--patch-command", "--reboot-command"];

/// Returns the daemon's command line without secret options, because the host's status is public.
pub(crate) fn public_flags(arguments: &[String]) -> Vec<String> {
    let mut flags = Vec::new();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let (name, value) = argument.split_once('=').map_or((argument.as_str(), None), |(name, it)| (name, Some(it)));
        if !SECRET_OPTIONS.contains(&name) && !COMMAND_OPTIONS.contains(&name) {
            flags.push(argument.clone());
        } else if value.is_none() {
            rest.next();
        }
    }
    flags
}

/// A resource partition and its weight.
pub(crate) type Partition = (String, u64);

/// Parses `--partitions`.
pub(crate) fn partitions(text: &str) -> anyhow::Result<Vec<Partition>> {
    let mut partitions = Vec::new();
    for spec in text.split_whitespace() {
        let parsed = spec.split_once('=').and_then(|(name, shares)| {
            let shares = shares.strip_prefix("cpu_shares:")?.parse::<u64>().ok().filter(|shares| *shares >= 2)?;
            flynn_types::id::is_path_safe(name).then(|| (name.to_owned(), shares))
        });
        match parsed {
            Some(partition) => partitions.push(partition),
            None => bail!("invalid partition specifier: {spec:?}"),
        }
    }
    match MANDATORY_PARTITIONS.iter().find(|name| !partitions.iter().any(|(other, _)| other == *name)) {
        Some(missing) => bail!("missing mandatory resource partition: {missing}"),
        None => Ok(partitions),
    }
}

/// Parses `--tags`: items separated by commas, `KEY` alone means `KEY=true`.
pub(crate) fn tags(text: &str) -> BTreeMap<String, String> {
    let items = text.split(',').filter(|item| !item.is_empty());
    items
        .map(|item| item.split_once('=').unwrap_or((item, "true")))
        .map(|(k, v)| (k.to_owned(), v.to_owned()))
        .collect()
}

/// Parses `--max-job-concurrency`; anything unusable means the default.
pub(crate) fn job_concurrency(text: &str) -> usize {
    text.parse().ok().filter(|n| *n > 0).unwrap_or(DEFAULT_JOB_CONCURRENCY)
}

/// Parses `--peer-ips`.
pub(crate) fn peer_ips(text: &str) -> anyhow::Result<Vec<std::net::IpAddr>> {
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.map(|item| item.parse().with_context(|| format!("invalid peer address {item:?} in --peer-ips"))).collect()
}

/// The configuration file. Unknown keys are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ConfigFile {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) args: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) env: BTreeMap<String, String>,
}

/// Reads the configuration file. The default one may be absent; one named explicitly must exist.
pub(crate) fn read_config(named: Option<&Path>) -> anyhow::Result<ConfigFile> {
    let path = named.unwrap_or(Path::new(CONFIG_FILE));
    let text = match std::fs::read_to_string(path) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound && named.is_none() => return Ok(ConfigFile::default()),
        text => text.map_err(|err| anyhow::anyhow!("error opening config file {}: {err}", path.display()))?,
    };
    serde_json::from_str(&text).map_err(|err| anyhow::anyhow!("error opening config file {}: {err}", path.display()))
}

/// Returns the options that a daemon gets from the configuration file.
pub(crate) fn configured_options() -> anyhow::Result<Options> {
    let config = read_config(std::env::var_os("FLYNN_HOST_CONFIG").as_deref().map(Path::new))?;
    let command = Options::augment_args(clap::Command::new("daemon").no_binary_name(true));
    let matches = command.try_get_matches_from(config.args).context("the daemon's configuration file is invalid")?;
    Ok(Options::from_arg_matches(&matches)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_split_at_the_first_equals_sign() {
        let tags = tags("foo,bar=1=2,,baz=");
        let tags: Vec<_> = tags.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        assert_eq!(tags, [("bar", "1=2"), ("baz", ""), ("foo", "true")]);
    }

    #[test]
    fn secrets_are_not_among_the_public_flags() {
        let public = |line: &str| public_flags(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()).join(" ");
        assert_eq!(public("--id a --auth-key secret --force"), "--id a --force");
        assert_eq!(public("--auth-key=secret=2 --tags=a=b"), "--tags=a=b");
        assert_eq!(public("--force --auth-key"), "--force");
    }

    #[test]
    fn every_option_that_sounds_like_a_secret_is_known_as_one() {
        let command = Options::augment_args(clap::Command::new("daemon"));
        let secret = |name: &str| ["key", "secret", "password", "token"].iter().any(|word| name.contains(word));
        let names = command.get_arguments().filter_map(|it| Some(format!("--{}", it.get_long()?)));
        assert_eq!(names.filter(|name| secret(name)).collect::<Vec<_>>(), SECRET_OPTIONS);
    }

    #[test]
    fn partitions_must_be_complete_and_well_formed() {
        assert_eq!(partitions(DEFAULT_PARTITIONS).unwrap().len(), 3);
        for (text, error) in [
            ("user=cpu_shares:10", "missing mandatory resource partition: system"),
            ("user", "invalid partition specifier: \"user\""),
            ("user=cpu_shares:1", "invalid partition specifier: \"user=cpu_shares:1\""),
            ("../x=cpu_shares:10", "invalid partition specifier: \"../x=cpu_shares:10\""),
        ] {
            assert_eq!(partitions(text).unwrap_err().to_string(), error);
        }
    }

    #[test]
    fn unusable_numbers_mean_the_default() {
        for (text, number) in [("8", 8), ("x", 4), ("0", 4), ("", 4)] {
            assert_eq!(job_concurrency(text), number, "{text:?}");
        }
    }

    #[test]
    fn a_named_configuration_file_must_exist() {
        assert!(read_config(Some(Path::new("/nonexistent/host.json"))).is_err());
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("host.json");
        std::fs::write(&path, r#"{"args":["--peer-ips","10.0.0.1"],"env":{"K":"V"}}"#).unwrap();
        assert_eq!(read_config(Some(&path)).unwrap().args, ["--peer-ips", "10.0.0.1"]);
        std::fs::write(&path, "{").unwrap();
        assert!(read_config(Some(&path)).unwrap_err().to_string().starts_with("error opening config file"));
    }
}
